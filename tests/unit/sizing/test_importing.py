"""Importing host types from the output of tccli and aliyun.

The samples are shortened from the tools' documentation. All prices are made up.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from redkeep.errors import UsageError
from redkeep.sizing.catalogue import HostType, catalogue

GIB = 1 << 30


def tencent(name: str, price: dict[str, Any], **other: Any) -> dict[str, Any]:
    item = {"InstanceType": name, "Cpu": 2, "Memory": 4, "InstancePps": 30, "InstanceBandwidth": 1.5}
    return {**item, "InstanceChargeType": "POSTPAID_BY_HOUR", "Status": "SELL", "Price": price, **other}


def import_types(folder: Path, **outputs: Any) -> dict[str, HostType]:
    files = []
    for name, output in outputs.items():
        files.append(folder / f"{name.replace('_', '.')}.json")
        files[-1].write_text(json.dumps(output))
    return {host_type.name: host_type for host_type in catalogue(files)}


def test_tencent_types_and_prices_are_imported(tmp_path: Path) -> None:
    tiered_price = {"UnitPrice": 9, "UnitPriceDiscount": 1.0, "ChargeUnit": "HOUR"}
    tiered_price |= {"UnitPriceDiscountSecondStep": 0.5, "UnitPriceDiscountThirdStep": 0.1}
    items = [
        tencent("X1.MEDIUM4", tiered_price),
        tencent("X1.MEDIUM4", {"UnitPriceDiscount": 0.01}, InstanceChargeType="SPOTPAID"),
        tencent("X2.MEDIUM4", {"OriginalPrice": 90, "DiscountPrice": 80.0}, InstanceChargeType="PREPAID"),
        tencent("X2.MEDIUM4", {"UnitPriceDiscount": 0.01}, Status="SOLD_OUT"),
        tencent("X3.MEDIUM4", {}, InstancePps=0, InstanceBandwidth=0),
        tencent("S5.MEDIUM4", tiered_price, Status="SOLD_OUT"),
    ]
    for response in ({"InstanceTypeQuotaSet": items}, {"Response": {"InstanceTypeQuotaSet": items}}):
        by_name = import_types(tmp_path, types=response)
        assert by_name["X1.MEDIUM4"] == HostType(
            "tencent", "X1.MEDIUM4", 2, 4 * GIB, 300_000, 1.5, "CNY", 96 + 132 + 37
        )
        assert by_name["X2.MEDIUM4"].price == 80
        assert by_name["X3.MEDIUM4"] == HostType("tencent", "X3.MEDIUM4", 2, 4 * GIB)
        assert "S5.MEDIUM4" not in by_name, "it is sold out"


def test_alibaba_types_and_prices_are_imported(tmp_path: Path) -> None:
    item = {"InstanceTypeId": "ecs.x.large", "CpuCoreCount": 2, "MemorySize": 8.0, "InstancePpsRx": 900_000}
    item |= {"InstancePpsTx": 900_000, "InstanceBandwidthRx": 2_048_000, "InstanceBandwidthTx": 2_048_000}
    burst = {**item, "InstanceTypeId": "ecs.t.large", "InstanceFamilyLevel": "CreditEntryLevel"}
    details = [{"Resource": "systemDisk", "TradePrice": 20}, {"Resource": "instanceType", "TradePrice": 100}]
    price = {"Currency": "USD", "TradePrice": 120, "DetailInfos": {"DetailInfo": details}}
    by_name = import_types(
        tmp_path,
        types={"InstanceTypes": {"InstanceType": [item, burst]}, "NextToken": ""},
        ecs_x_large={"PriceInfo": {"Price": price}},
    )
    assert by_name["ecs.x.large"] == HostType("alibaba", "ecs.x.large", 2, 8 * GIB, 900_000, 2.0, "USD", 100)
    assert "ecs.t.large" not in by_name


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        ({"PriceInfo": {"Price": {"TradePrice": 1, "Currency": "CNY"}}}, "does not name the host type"),
        ({"Error": {"Code": "AuthFailure"}}, "not a response of"),
        ({"InstanceTypeQuotaSet": [{"InstanceType": "X"}]}, "a field is missing"),
        (["S5"], "not a response of"),
    ],
)
def test_unreadable_input_is_refused(answer: Any, words: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=words):
        import_types(tmp_path, answer=answer)
