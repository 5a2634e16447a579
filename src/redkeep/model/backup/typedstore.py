"""Turns what a console shows for a bucket, or a login and a folder, into a value of ``backup.to``.

``s3address.py`` and ``sftpaddress.py`` read that value.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from urllib.parse import urlsplit

from redkeep.messages import tr
from redkeep.model.backup.s3address import S3Address
from redkeep.model.backup.sftpaddress import sftp_location
from redkeep.model.deploymentfile.problems import BadValue
from redkeep.model.deploymentfile.sections import validate_backup_location
from redkeep.model.typed.text import pasted, plain

#: Scheme of a cloud's own tools -> the endpoint of a region, and an example of a region.
_CLOUDS = {
    "s3": ("s3.{}.amazonaws.com", "eu-west-1"),
    "cos": ("cos.{}.myqcloud.com", "ap-shanghai"),
    "oss": ("oss-{}.aliyuncs.com", "cn-hangzhou"),
    "obs": ("obs.{}.myhuaweicloud.com", "cn-north-4"),
    "tos": ("tos-{}.volces.com", "cn-beijing"),
}
#: Services that show the bucket in the host name, while Redkeep's requests have it in the path.
_BUCKET_FIRST = re.compile(
    r"(?<=://)([\w.-]+)\.(s3\.[\w-]+\.backblazeb2\.com|\w+\.digitaloceanspaces\.com"
    r"|[a-z]{3}\d\.your-objectstorage\.com|s3\.[\w-]+\.scw\.cloud|s3(?:\.[\w-]+)?\.wasabisys\.com"
    r"|s3[.-][\w-]+\.qiniucs\.com|s3\.\w+\.bcebos\.com"
    r"|[\da-f]{32}\.(?:\w+\.)?r2\.cloudflarestorage\.com)(?=/|$)"
)
#: Baidu's console shows the address for its own protocol. That for S3 has "s3." before the region.
_OWN_PROTOCOL = re.compile(r"(?<=[./])(?<![./]s3\.)(?=[a-z]+\.bcebos\.com(?:/|$))")
#: Hosts of the consoles' own pages, and of downloads without the S3 protocol.
_WEB_PAGE = re.compile(
    r"(^|\.)(console\.(aws\.amazon|cloud\.tencent|aliyun|huaweicloud|volcengine)\.com"
    r"|dash\.cloudflare\.com|r2\.dev|backblaze\.com|f\d+\.backblazeb2\.com)$"
)
_FOLDER = "/var/backups/redkeep"
_EXAMPLE = tr("paste the bucket's address from the console, or write https://ENDPOINT/BUCKET")


def backup_location(text: str, ask: Callable[[str], str], hosts: Collection[str] = ()) -> str:
    """Calls ``ask`` with a question for each part that the text lacks. Raises ``BadValue``, without any secret.

    ``hosts`` are the names of the deployment's hosts, which need no login.
    """
    text = pasted(text)
    if text.startswith("/"):
        return validate_backup_location(text)
    text = re.sub(r"^arn:aws[\w-]*:s3:::", "s3://", plain(text))
    text = re.sub(r"^\w+:", lambda scheme: scheme[0].lower(), text)
    if location := sftp_location(text):
        return validate_backup_location(location)
    login = text.removeprefix("sftp:").removesuffix(":")
    if login in hosts or re.fullmatch(r"[\w.-]+@[\w.-]+(:\d+)?", login):
        text = f"sftp:{login}:" + pasted(
            ask(tr("Folder on that machine (such as {example})", example=_FOLDER))
        )
        if sftp_location(text):
            return validate_backup_location(text)
    if re.fullmatch(r"sftp:[^:]*", text):
        return validate_backup_location(text)  # its error shows the whole form
    if re.fullmatch(r"(sftp:([\w.-]+@)?|[\w.-]+@)[\w.-]+(:\d+)?:[^:@]*", text):
        raise BadValue(
            tr("the folder must begin with /, and have no spaces"),
            tr("write a path such as {example}", example=_FOLDER),
        )
    scheme, _, rest = text.partition("://")
    if scheme in _CLOUDS and not re.search("[@?]", rest):
        has_endpoint = re.match(r"[^/]*(\.(com|cn|eu)|:\d+)(/|$)", rest) and (
            ":" in rest or S3Address.parse(_url(rest)).virtual_host
        )
        url = _url(rest if has_endpoint else f"{_ask_endpoint(scheme, ask)}/{rest}")
    else:
        url = _url(re.sub("^s3:(?!//)", "", text))
    address = S3Address.parse(url)
    if address.endpoint.endswith("://s3.amazonaws.com"):  # without a region, only us-east-1 would work
        url = _url(f"{_ask_endpoint('s3', ask)}/{address.path}")
    if not address.path:
        url = _url(f"{url}/{ask(tr('Name of the bucket'))}")
    if not re.fullmatch(r"(?a)\w[\w.-]*(/.*)?", S3Address.parse(url).path):
        raise BadValue(tr("this is not the address of a bucket"), _EXAMPLE)
    return validate_backup_location(url)


def _ask_endpoint(scheme: str, ask: Callable[[str], str]) -> str:
    endpoint, example = _CLOUDS[scheme]
    answer = ask(tr("The bucket's region (such as {example}) or endpoint", example=example))
    if re.search("[.:]", answer):
        return S3Address.parse(_url(answer)).endpoint
    # A console shows "Europe (Ireland) eu-west-1", or "oss-cn-hangzhou".
    if not (region := re.search(r"(?a)\b[a-z]{2}(-[a-z\d]+)+", answer.lower())):
        raise BadValue(
            tr("this is not the ID of a region"), tr("write an ID such as {example}", example=example)
        )
    return endpoint.format(region[0]) + (".cn" if scheme == "s3" and region[0].startswith("cn-") else "")


def _url(text: str) -> str:
    """Returns an http(s) URL without a secret."""
    url = text if "://" in text else f"https://{text}"
    try:
        parts = urlsplit(url)
        host, port = parts.hostname or "", parts.port
    except ValueError:
        host, port = "", None
    if _WEB_PAGE.search(host):
        raise BadValue(tr("this is the address of a web page, not of a bucket"), _EXAMPLE)
    if re.search("[@?]", url):
        raise BadValue(
            tr("the address must not contain a key, password or signature"),
            tr("leave out the login before @, and everything from ? on"),
        )
    is_bare_name = url != text and "." not in host and not port
    if not host or is_bare_name or not re.fullmatch(r"https?://[^\s#.][^\s#]*", url):
        raise BadValue(tr("this is not the address of a bucket"), _EXAMPLE)
    url = _OWN_PROTOCOL.sub("s3.", url)
    return _BUCKET_FIRST.sub(r"\2/\1", url).rstrip("/")
