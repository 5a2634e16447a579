"""Imports host types and prices from the output of cloud command-line tools; see docs/size.md.

Supports ``tccli cvm DescribeZoneInstanceConfigInfos``, ``aliyun ecs DescribeInstanceTypes`` and ``aliyun ecs
DescribePrice``. Missing values stay empty.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from redkeep.messages import tr

Row = dict[str, str]


def response_rows(response: Any, file_name: str) -> list[Row]:
    """Converts a response to rows like those of ``types.csv``. Raises ``ValueError``.

    The response of DescribePrice does not say which host type it is about, so ``file_name`` is used as the type.
    """
    if isinstance(response, Mapping):
        response = response.get("Response", response)
        try:
            if "InstanceTypeQuotaSet" in response:
                return _tencent_rows(response["InstanceTypeQuotaSet"])
            if "InstanceTypes" in response:
                items = response["InstanceTypes"]["InstanceType"]
                # Skip burstable types: they get a whole CPU only for a short time.
                return [_alibaba_row(i) for i in items if i.get("InstanceFamilyLevel") != "CreditEntryLevel"]
            if "PriceInfo" in response:
                return [_alibaba_price_row(response["PriceInfo"]["Price"], file_name)]
        except (KeyError, TypeError, AttributeError) as error:
            raise ValueError(
                tr("a field is missing or has an unexpected type: {error}", error=error)
            ) from None
    raise ValueError(
        tr("not a response of DescribeZoneInstanceConfigInfos, DescribeInstanceTypes or DescribePrice")
    )


def _tencent_rows(items: list[dict[str, Any]]) -> list[Row]:
    """Merges the entries for all zones and billing modes of a type, and takes the lowest available price."""
    by_name: dict[str, Row] = {}
    prices: dict[str, list[float]] = {}
    for item in items:
        name = item["InstanceType"]
        row = by_name.setdefault(name, {"provider": "tencent", "type": name, "for_sale": "no"})
        row |= {"vcpu": str(item["Cpu"]), "memory_gib": str(item["Memory"])}
        if item.get("InstancePps"):  # in units of 10,000
            row["packets_per_second"] = str(float(item["InstancePps"]) * 10_000)
        if item.get("InstanceBandwidth"):
            row["bandwidth_gbps"] = str(item["InstanceBandwidth"])
        if item.get("Status") == "SELL":
            row["for_sale"] = "yes"
            price = _tencent_monthly_price(item.get("Price") or {})
            # Skip spot prices: such a host can be reclaimed at any time.
            if price and item.get("InstanceChargeType") != "SPOTPAID":
                prices.setdefault(name, []).append(price)
    for name, offers in prices.items():  # prices are in yuan, according to tccli's documentation
        by_name[name] |= {"currency": "CNY", "price_month": f"{min(offers):.2f}"}
    return list(by_name.values())


def _tencent_monthly_price(price: Mapping[str, Any]) -> float:
    """Returns the prepaid monthly price, or else the price of 730 hours. The hourly rate drops after 96 and 360 hours."""
    if price.get("DiscountPrice"):
        return float(price["DiscountPrice"])
    first = price.get("UnitPriceDiscount") or price.get("UnitPrice") or 0.0
    second = price.get("UnitPriceDiscountSecondStep") or first
    third = price.get("UnitPriceDiscountThirdStep") or second
    return 96 * float(first) + (360 - 96) * float(second) + (730 - 360) * float(third)


def _alibaba_row(item: Mapping[str, Any]) -> Row:
    """Alibaba states network limits per direction. To be safe, the inbound limit is used for both together."""
    row = {"provider": "alibaba", "type": item["InstanceTypeId"]}
    row |= {"vcpu": str(item["CpuCoreCount"]), "memory_gib": str(item["MemorySize"])}
    if item.get("InstancePpsRx"):
        row["packets_per_second"] = str(item["InstancePpsRx"])
    if item.get("InstanceBandwidthRx"):  # in kbit/s; Alibaba counts 1,024,000 as 1 Gbit/s
        row["bandwidth_gbps"] = str(float(item["InstanceBandwidthRx"]) / 1_024_000)
    return row


def _alibaba_price_row(price: Mapping[str, Any], host_type: str) -> Row:
    if not host_type.startswith("ecs."):
        raise ValueError(
            tr(
                "this response does not name the host type, so use the type as the file name: ecs.g7.large.json"
            )
        )
    parts = price.get("DetailInfos", {}).get("DetailInfo", [])
    instance_price = next(
        (part for part in parts if part.get("Resource", "").lower() == "instancetype"), price
    )
    amount = str(instance_price["TradePrice"])
    return {"provider": "alibaba", "type": host_type, "currency": price["Currency"], "price_month": amount}
