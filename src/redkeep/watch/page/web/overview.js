// The hosts, the Sentinels and the backup, as redkeep status saw them last.
"use strict";

const OVERVIEW_WORDS = {
  en: { servers: "Servers", sentinels: "Sentinels", backup: "Backup", answer: (up, all) => `${up} of ${all} answer`,
        unknown: "Unknown", none: "None", unverified: "None verified yet", old: (age) => `${age} old`, writes: (age) => `writes stored until ${age} ago`,
        seen: (age) => `seen in the store ${age} ago`, stale: (time) => `Out of date: as of ${time}.`,
        roles: { primary: "primary", replica: "replica", sentinel: "Sentinel", unreachable: "no answer", syncing: "syncing", down: "no link" } },
  zh: { servers: "数据节点", sentinels: "哨兵", backup: "备份", answer: (up, all) => `${up}/${all} 在线`,
        unknown: "未知", none: "未配置", unverified: "尚无通过验证的备份", old: (age) => `${age}前`, writes: (age) => `写入已备份到 ${age}前`,
        seen: (age) => `${age}前确认仍在存储中`, stale: (time) => `数据已过时：采集于 ${time}。`,
        roles: { primary: "主节点", replica: "副本", sentinel: "哨兵", unreachable: "无响应", syncing: "同步中", down: "复制中断" } },
};

function showOverview() {
  const words = OVERVIEW_WORDS[language], inventory = state.inventory;
  if (!inventory) return;
  const facts = ["servers", "sentinels"].filter((kind) => inventory[kind][1]).map((kind) => {
    const [up, all] = inventory[kind];
    return [words[kind], words.answer(up, all), up === all ? "" : 2 * up > all ? "weak" : "bad", []];
  });
  facts.push([words.backup, ...backupFact(inventory.backup, words)]);
  $("facts").className = $("hosts").className = inventory.current ? "" : "stale";
  redraw("facts", [facts, inventory.current], (parent) => {
    if (!inventory.current) element(parent, "p", "trouble", words.stale(moment(inventory.time, SECOND)));
    for (const [name, value, level, notes] of facts) {
      const fact = element(parent, "div", level);
      element(fact, "span", "", name);
      element(fact, "b", "", value);
      for (const note of notes) element(fact, "small", "", note);
    }
  });
  redraw("hosts", inventory.hosts, (parent) => inventory.hosts.forEach((host) => {
    const nodes = element(parent, "div", "nodes");
    element(nodes, "b", "", host.name);
    for (const node of host.nodes) {
      const role = node.role === "replica" && node.link !== "up" ? node.link : node.role;
      const works = ["primary", "replica", "sentinel"].includes(role);
      element(nodes, "div", works ? role : "failed", `${node.name.split(":").pop()} ${words.roles[role] ?? role}`);
    }
  }));
}

// Returns the value, its class, and the lines below it.
function backupFact(backup, words) {
  if (backup?.snapshot_known === false) return [words.unknown, "weak", []];
  if (!backup?.snapshot) return [backup ? words.unverified : words.none, "weak", []];
  const age = (time) => span(state.looked - time);
  const notes = [backup.writes && words.writes(age(backup.writes)), backup.looked && words.seen(age(backup.looked))];
  return [words.old(age(backup.snapshot)), backup.good ? "" : "weak", notes.filter(Boolean)];
}
