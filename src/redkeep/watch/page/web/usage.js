// The summaries of redkeep top and redkeep keys on the status page.
"use strict";

const USAGE_WORDS = {
  en: { busy: "What it is busy with", fills: "What fills the memory", measuring: "Measuring…", failed: "Not known: ", unseen: "Not seen: ",
        load: (commands, share) => `${commands} commands/s. The busiest server works ${share} of the time.`, idle: "No commands from applications.",
        commands: ["Command", "Calls/s", "Share of time"], hot: ["Hot key", "Size", "Share"], clients: ["Client", "", "Connections"],
        total: (keys, size) => `${keys} keys take ${size}.`, estimate: "Estimated from a sample.",
        parts: { keys: "keys", clients: "clients", scripts: "scripts", replication: "replication", other: "other", fragmentation: "fragmentation" },
        patterns: ["Pattern", "Keys", "No expiry", "Size"], grown: (time) => `+ is the growth since ${time}.`, largest: ["Largest key", "Type", "Size"],
        slowLog: ["Slow log, last 15 minutes", "At", "Took"],
        slowest: ["Slowest command", "Calls/s", "Per call"], stale: (time) => `Out of date: measured at ${time}.`, before: (time) => `Out of date: measured at ${time}, before the outage.`,
        asOf: (time, command) => `As of ${time}. More: redkeep ${command}` },
  zh: { busy: "负载来源", fills: "内存占用", measuring: "正在采集…", failed: "未知：", unseen: "未能读取：",
        load: (commands, share) => `每秒 ${commands} 条命令，最忙的节点有 ${share} 的时间在工作。`, idle: "没有来自应用的命令。",
        commands: ["命令", "次/秒", "耗时占比"], hot: ["热键", "大小", "占比"], clients: ["客户端", "", "连接数"],
        total: (keys, size) => `${keys} 个键，共 ${size}。`, estimate: "根据抽样估算。",
        parts: { keys: "键", clients: "客户端", scripts: "脚本", replication: "复制", other: "其他", fragmentation: "碎片" },
        patterns: ["键模式", "键数", "永不过期", "大小"], grown: (time) => `+ 表示 ${time} 以来的增长。`, largest: ["大键", "类型", "大小"],
        slowLog: ["慢日志（最近 15 分钟）", "时间", "耗时"],
        slowest: ["最慢的命令", "次/秒", "平均耗时"], stale: (time) => `数据已过时：采集于 ${time}。`, before: (time) => `数据已过时：采集于 ${time}，早于本次故障。`,
        asOf: (time, command) => `采集于 ${time}。查看详情：redkeep ${command}` },
};

// Command -> the seconds after which its summary is stale. usage.py runs the commands more often.
const FRESH_SECONDS = { top: 90, keys: 900 };

// A row is: a name, the length of its bar from 0 to 1, and its other cells.
function table(parent, titles, rows) {
  if (!rows.length) return;
  const created = element(parent, "table"), head = element(created, "tr");
  for (const title of titles) element(head, "th", "", title);
  for (const [name, share, ...cells] of rows) {
    const line = element(created, "tr"), first = element(line, "td");
    element(first, "bdi").textContent = name; // exactly as it is, and without an effect on the direction of other text
    if (share) element(first, "div", "bar").style.width = `${Math.min(1, share) * 100}%`;
    for (const cell of cells) element(line, "td", "", cell);
  }
}

function showUsage(silent) {
  const words = USAGE_WORDS[language];
  $("busy").textContent = words.busy;
  $("fills").textContent = words.fills;
  for (const [command, fill] of [["top", topSummary], ["keys", keysSummary]]) {
    const summary = silent ? { texts: { [language]: { error: WORDS[language].unwatched } } } : state.usage[command];
    const isBefore = state.state === "error" && summary?.time < state.since;
    const isOld = state.looked - summary?.time > FRESH_SECONDS[command];
    const isFromOutage = state.state !== "error" && chart.outages.some(([, began, ended]) => began < summary?.time && summary.time < ended);
    const stale = isBefore ? words.before : isOld || isFromOutage ? words.stale : null;
    redraw(command, [summary, isBefore, !stale], (parent) => {
      const article = element(parent, "article", stale ? "stale" : "");
      if (!summary?.time) { element(article, "p", "", summary ? words.failed + summary.texts[language].error : words.measuring); return; }
      if (stale) element(article, "p", "trouble", stale(moment(summary.time, SECOND)));
      fill(article, summary, words);
      for (const text of summary.texts[language].not_seen) element(article, "p", "", words.unseen + text);
      element(article, "p", "", words.asOf(moment(summary.time, SECOND), command));
    });
  }
}

const commandName = (command) => command.name.toUpperCase().replace("|", " ");
const perCall = (microseconds) => (microseconds < 1000 ? `${rate(microseconds)} µs` : `${rate(microseconds / 1000)} ms`);

function topSummary(parent, top, words) {
  if (top.busy_share !== null) element(parent, "b", "", top.commands.length ? words.load(count(top.commands_per_second), percent(top.busy_share)) : words.idle);
  for (const text of top.texts[language].findings) element(parent, "p", "trouble", text);
  table(parent, words.commands, top.commands.map((c) => [commandName(c), c.time_share, count(c.calls_per_second), percent(c.time_share)]));
  table(parent, words.slowest, top.slowest.map((c) => [commandName(c), 0, count(c.calls_per_second), perCall(c.microseconds_per_call)]));
  table(parent, words.slowLog, top.slow_log.map((c) => [`${commandName(c)} ${c.key}`, 0, clock(top.time - c.seconds_ago), perCall(c.duration_ms * 1000)]));
  const estimated = (key) => (key.share !== null && key.source.startsWith("OBJECT") ? "~" : "");
  table(parent, words.hot, top.hot_keys.map((k) => [k.key, 0, size(k.bytes), estimated(k) + percent(k.share)]));
  table(parent, words.clients, top.clients.map((c) => [c.client, 0, "", count(c.connections)]));
}

function keysSummary(parent, keys, words) {
  element(parent, "b", "", words.total(count(keys.keys), size(keys.bytes)));
  const parts = Object.entries(words.parts).filter(([part]) => keys.process?.[part] > keys.process?.used / 50);
  element(parent, "p", "", parts.map(([part, name]) => `${name}\u00a0${size(keys.process[part])}`).join(" · "));
  table(parent, words.patterns, keys.patterns.map((p) => [p.pattern, p.bytes / keys.bytes, count(p.keys),
    percent(p.without_expiry === null ? null : p.without_expiry / Math.max(1, p.keys)), size(p.bytes) + (p.growth ? `\n+${size(p.growth)}` : "")]));
  table(parent, words.largest, keys.largest.map((k) => [k.key, 0, k.type, size(k.bytes)]));
  const notes = [keys.exact ? "" : words.estimate, keys.patterns.some((p) => p.growth) ? words.grown(moment(keys.growth_since)) : ""];
  element(parent, "p", "", notes.join(" ").trim());
}
