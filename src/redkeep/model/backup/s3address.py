"""Reads the address of an S3 bucket, in the forms that the clouds' consoles show."""

from __future__ import annotations

import re
from urllib.parse import urlsplit

from redkeep.model.values import Value

#: End of the endpoint's host name -> rclone's name for that S3 provider. Requests to these have the bucket in the host
#: name. COS refuses the other style for buckets made since 2024, and OSS, OBS and TOS always do.
_PROVIDERS = {
    ".myqcloud.com": "TencentCOS",
    ".tencentcos.cn": "TencentCOS",
    ".aliyuncs.com": "Alibaba",
    ".amazonaws.com": "AWS",
    ".amazonaws.com.cn": "AWS",
    ".myhuaweicloud.com": "HuaweiOBS",
    ".myhuaweicloud.eu": "HuaweiOBS",
    ".volces.com": "Other",
    ".ivolces.com": "Other",
}
#: The address of a bucket: its name, followed by the endpoint.
_BUCKET_HOST = re.compile(
    r"(?P<bucket>.+?)\.(?P<endpoint>"
    r"cos(?:-internal)?\.[\w-]+\.(?:myqcloud\.com|tencentcos\.cn)"
    r"|(?:s3\.)?oss-[\w-]+\.aliyuncs\.com"
    r"|(?:s3\.)?[\w-]+\.oss\.aliyuncs\.com"  # for IPv4 and IPv6
    r"|obs\.[\w-]+\.myhuaweicloud\.(?:com|eu)"
    r"|tos-[\w-]+\.i?volces\.com"
    r"|s3(?:[.-][\w-]+){0,2}(?<!\.vpce)\.amazonaws\.com(?:\.cn)?)"
)
#: Endpoints of the services that get their region in a request's signature.
_REGIONS = (
    re.compile(r"[.-]([a-z]{2}(?:-[a-z]+)+-\d+)\.(?:vpce\.)?amazonaws\.com(?:\.cn)?$"),
    re.compile(r"(?:^|\.)obs\.([\w-]+)\.myhuaweicloud\.(?:com|eu)$"),
    re.compile(r"(?:^|\.)tos-(?:s3-)?([\w-]+)\.i?volces\.com$"),
)
#: Volcengine's console shows the endpoint of its own protocol. That for S3 has "s3-" before the region.
_TOS_PROTOCOL = re.compile(r"^tos-(?!s3-)(?=[\w-]+\.i?volces\.com)")


class S3Address(Value):
    #: with the scheme and the port
    endpoint: str
    #: BUCKET/FOLDER; empty if the address names no bucket
    path: str
    provider: str
    #: Empty if the endpoint names none, or the service does not check it.
    region: str
    #: Whether requests have the bucket in the host name, and not in the path.
    virtual_host: bool

    @classmethod
    def parse(cls, url: str) -> S3Address:
        parts = urlsplit(url)
        host, location, path = parts.hostname or "", parts.netloc, parts.path.strip("/")
        if (match := _BUCKET_HOST.fullmatch(host)) and match["bucket"] != "s3":
            location, path = location[match.start("endpoint") :], f"{match['bucket']}/{path}".strip("/")
        provider = next((name for suffix, name in _PROVIDERS.items() if host.endswith(suffix)), None)
        region = next((found[1] for pattern in _REGIONS if (found := pattern.search(host))), "")
        endpoint = f"{parts.scheme}://{_TOS_PROTOCOL.sub('tos-s3-', location)}"
        return cls(endpoint, path, provider or "Other", region, virtual_host=provider is not None)
