"""Converts the address of the backup store (``backup.to`` in the deployment file) to rclone settings."""

from __future__ import annotations

from redkeep.model.backup.s3address import S3Address
from redkeep.model.backup.sftpaddress import SftpAddress
from redkeep.model.deploymentfile.sections import BackupSpec


def remotes(section: BackupSpec, deployment_name: str) -> dict[str, str]:
    """Returns environment variables that define two rclone remotes: ``store``, and ``backup``, an encrypted folder in it.

    File names are not encrypted. If they were, a wrong encryption key would make the store look empty.
    """
    store_address, options = section.to, {}
    if store_address.startswith("/"):
        store, path = {"TYPE": "local"}, store_address
    elif sftp := SftpAddress.parse(store_address):
        # Use the system's ssh: unlike rclone's client, it refuses hosts that are not in known_hosts.
        # On a host with a key of ``apply``, hostscripts/backup/sftp.sh replaces this command.
        ssh = f"ssh -o BatchMode=yes -o ConnectTimeout=10 -p {sftp.port or 22} {sftp.account}"
        store, path = {"TYPE": "sftp", "SSH": ssh, "SHELL_TYPE": "none"}, sftp.path
        # Each transfer and each checker is an SSH login. By default, sshd drops some once ten are in progress.
        options = {"STORE_LIMITS": "--transfers 2 --checkers 1"}
    else:
        bucket = S3Address.parse(store_address.removeprefix("s3:"))
        store = {"TYPE": "s3", "PROVIDER": bucket.provider, "ENDPOINT": bucket.endpoint}
        if region := section.region or bucket.region:
            store["REGION"] = region
        if section.addressing == "path":
            store["PROVIDER"] = "Other"  # for the providers that it knows, rclone ignores FORCE_PATH_STYLE
        elif section.addressing == "virtual-host" or bucket.virtual_host:
            store["FORCE_PATH_STYLE"] = "false"
        # The ETag of an object with server-side encryption is no MD5. The store still checks the MD5 of each part, and
        # the backup script reads back what it has stored.
        store["USE_MULTIPART_ETAG"] = "false"
        options = {"RCLONE_IGNORE_CHECKSUM": "true"}
        # rclone must not try to create the bucket. Then credentials that can only add objects are enough.
        store |= {"ENV_AUTH": "true", "NO_CHECK_BUCKET": "true"}
        path = bucket.path
    backup = {"TYPE": "crypt", "REMOTE": f"store:{path}/{deployment_name}"}
    backup |= {"FILENAME_ENCRYPTION": "off", "DIRECTORY_NAME_ENCRYPTION": "false"}
    return (
        options
        | {f"RCLONE_CONFIG_STORE_{key}": value for key, value in store.items()}
        | {f"RCLONE_CONFIG_BACKUP_{key}": value for key, value in backup.items()}
    )
