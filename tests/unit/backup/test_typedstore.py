"""Addresses of backup stores, as people paste them."""

import pytest

from redkeep.model.backup.typedstore import backup_location
from redkeep.model.deploymentfile.problems import BadValue

R2 = "0123456789abcdef" * 2 + ".r2.cloudflarestorage.com"
#: answers, separated by "|" -> backup.to, without s3:https://
STORES = {
    " 'https://b-125.cos.ap-shanghai.myqcloud.com/' ": "b-125.cos.ap-shanghai.myqcloud.com",
    "b.obs.cn-north-4.myhuaweicloud.com": "b.obs.cn-north-4.myhuaweicloud.com",
    "oss-cn-hangzhou.aliyuncs.com|b": "oss-cn-hangzhou.aliyuncs.com/b",
    "oss://b/f|oss-cn-hangzhou": "oss-cn-hangzhou.aliyuncs.com/b/f",
    "oss://b|b.oss-cn-hangzhou.aliyuncs.com": "oss-cn-hangzhou.aliyuncs.com/b",
    "oss://b.oss-cn-hangzhou.aliyuncs.com/f": "b.oss-cn-hangzhou.aliyuncs.com/f",
    "s3://example.com/f/|Europe (Ireland) eu-west-1": "s3.eu-west-1.amazonaws.com/example.com/f",
    "arn:aws-cn:s3:::b|cn-north-1": "s3.cn-north-1.amazonaws.com.cn/b",
    "b.s3.amazonaws.com|eu-west-1": "s3.eu-west-1.amazonaws.com/b",
    f"https://{R2}/b": f"{R2}/b",
    "s3.us-west-004.backblazeb2.com|b": "s3.us-west-004.backblazeb2.com/b",
    "b.s3.us-west-004.backblazeb2.com/f": "s3.us-west-004.backblazeb2.com/b/f",
    "https://b.nyc3.digitaloceanspaces.com": "nyc3.digitaloceanspaces.com/b",
    "https://b.fsn1.your-objectstorage.com": "fsn1.your-objectstorage.com/b",
    "fsn1.your-objectstorage.com|b": "fsn1.your-objectstorage.com/b",
    "https://b.s3.fr-par.scw.cloud/f": "s3.fr-par.scw.cloud/b/f",
    "b.s3.wasabisys.com": "s3.wasabisys.com/b",
    "b.s3.eu-central-1.wasabisys.com": "s3.eu-central-1.wasabisys.com/b",
    "s3.eu-central-1.wasabisys.com/b": "s3.eu-central-1.wasabisys.com/b",
    "https://b.s3.cn-east-1.qiniucs.com": "s3.cn-east-1.qiniucs.com/b",
    "b.s3-cn-east-1.qiniucs.com": "s3-cn-east-1.qiniucs.com/b",
    "b.s3.bj.bcebos.com": "s3.bj.bcebos.com/b",
    "https://b.bj.bcebos.com": "s3.bj.bcebos.com/b",
    "s3.bj.bcebos.com|b": "s3.bj.bcebos.com/b",
    "http://10.0.0.9:9000/b": "s3:http://10.0.0.9:9000/b",
    "s3://b|http://minio:9000": "s3:http://minio:9000/b",
    "s3:http://[fd00::9]:9000/b": "s3:http://[fd00::9]:9000/b",
    "sftp:u@nas:22:/srv": "sftp:u@nas:22:/srv",
    "sftp://u@nas/srv": "sftp:u@nas:/srv",
    "u@nas:/srv": "sftp:u@nas:/srv",
    "root@nas:2222:/srv/": "sftp:root@nas:2222:/srv",
    "ssh://root@nas:2222/srv": "sftp:root@nas:2222:/srv",
    "nas:/srv": "sftp:nas:/srv",
    "sftp:w:/var/backups": "sftp:w:/var/backups",
    "root@203.0.113.9|/srv": "sftp:root@203.0.113.9:/srv",
    "root@nas:2222|/srv": "sftp:root@nas:2222:/srv",
    "w|/srv": "sftp:w:/srv",
    "sftp:w|/srv": "sftp:w:/srv",
    "/mnt/备份（一）/": "/mnt/备份（一）",
}


@pytest.mark.parametrize("typed", STORES)
def test_store(typed):
    first, *answers = typed.split("|")
    assert (
        backup_location(first, lambda _: answers.pop(0), ["w"]).removeprefix("s3:https://") == STORES[typed]
    )
    assert not answers


@pytest.mark.parametrize(
    "typed",
    [
        "https://id:hidden@s3.example/b",
        "s3://id:hid/hidden@b",
        "s3.example/b?Signature=hidden",
        "sftp:u:hidden@nas:/srv",
        "https://console.cloud.tencent.com/cos/bucket",
        "hidden",
        "./backups",
        "ftp://nas/b",
        "http://[",
        "sftp:nas",
        "root@nas:backups",
        "root@nas",
        "sftp://u:hidden@nas/srv",
        "cos://b",
        "s3.example",
    ],
)
def test_refusal_shows_no_secret(typed):
    with pytest.raises(BadValue) as caught:
        backup_location(typed, lambda _: "上海")
    assert "hidden" not in caught.value.what + caught.value.next
