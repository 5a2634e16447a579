"""Chinese translations of the events that ``model/serverlog.py`` finds in server logs. Other events stay in English."""

from __future__ import annotations

import re

TEXTS = {
    "started (version {})": "已启动（版本 {}）",
    "started (version {}), after it was killed or its host failed": "已启动（版本 {}），此前进程被强制结束或主机故障",
    "is stopped on request": "收到停止指令",
    "CRASHED; its log has the report": "崩溃，详情见该节点的日志",
    "became a primary": "成为主节点",
    "was elected primary": "当选主节点",
    "no longer accepts writes: another server becomes the primary": "停止接受写入，由其他节点接任主节点",
    "became a replica of {}": "成为 {} 的副本",
    "became a replica": "成为副本",
    "lost the connection to its primary": "与主节点的连接断开",
    "has loaded a full copy from its primary": "完成全量同步",
    "caught up with its primary": "完成增量同步",
    "refuses requests: the Cluster is down": "集群不可用，拒绝请求",
    "serves requests again: the Cluster is up": "集群可用，恢复处理请求",
    "cannot save its data{}": "无法保存数据{}",
    "cannot write its append-only file{}": "无法写入 AOF 文件{}",
    "this host's Sentinel learned of a failover from {} to {}": "该主机的哨兵得知主节点已从 {} 切换到 {}",
    "Sentinels agree that the primary {} is down": "哨兵判定主节点 {} 下线",
    "most primaries agree that the node {} is down": "过半主节点判定节点 {} 下线",
    "a failover was aborted: {}": "故障转移中止：{}",
    "does not start: {}": "无法启动：{}",
    "was killed (SIGKILL)": "进程被强制结束（SIGKILL）",
    "crashed": "崩溃",
    "was killed: the host had no memory left": "主机内存耗尽，进程被强制结束",
    "is no longer restarted: it failed too often": "失败次数过多，不再自动启动",
}


def translate(event: str) -> str:
    for english, chinese in TEXTS.items():
        if match := re.fullmatch("(.*)".join(map(re.escape, english.split("{}"))), event):
            return chinese.format(*match.groups())
    return event
