"""Converts the key ``backup.to`` of the deployment file to rclone settings."""

from __future__ import annotations

from urllib.parse import urlsplit

#: End of the endpoint's host name -> rclone's name for that S3 provider.
_PROVIDERS = {"myqcloud.com": "TencentCOS", "aliyuncs.com": "Alibaba", "amazonaws.com": "AWS"}


def remotes(to: str, deployment: str) -> dict[str, str]:
    """Returns environment variables that define two rclone remotes: ``store``, and its encrypted folder ``backup``.

    File names are not encrypted: otherwise, with a wrong key, rclone would list no files.
    """
    if to.startswith("/"):
        store, path = {"TYPE": "local"}, to
    elif to.startswith("sftp:"):
        address, _, path = to.removeprefix("sftp:").partition(":/")
        login, _, port = address.partition(":")
        # Use the system's ssh with root's key: unlike rclone's client, it refuses hosts that are not in known_hosts.
        ssh = f"ssh -o BatchMode=yes -o ConnectTimeout=10 -p {port or 22} {login}"
        store, path = {"TYPE": "sftp", "SSH": ssh, "SHELL_TYPE": "none"}, f"/{path}"
    else:
        url = urlsplit(to.removeprefix("s3:"))
        name = url.hostname or ""
        provider = next((p for end, p in _PROVIDERS.items() if name.endswith(end)), "Other")
        store = {"TYPE": "s3", "PROVIDER": provider, "ENDPOINT": f"{url.scheme}://{url.netloc}"}
        # The bucket must exist already, so credentials that can only add objects are enough.
        store |= {"ENV_AUTH": "true", "NO_CHECK_BUCKET": "true"}
        path = url.path.strip("/")
    backup = {"TYPE": "crypt", "REMOTE": f"store:{path}/{deployment}"}
    backup |= {"FILENAME_ENCRYPTION": "off", "DIRECTORY_NAME_ENCRYPTION": "false"}
    return {f"RCLONE_CONFIG_STORE_{key}": value for key, value in store.items()} | {
        f"RCLONE_CONFIG_BACKUP_{key}": value for key, value in backup.items()
    }
