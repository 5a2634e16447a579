// The charts: the figures of all primaries together, and a row for each shard.
"use strict";

const CHART_WORDS = {
  en: { shard: "Shard", hours: ["1 hour", "24 hours", "30 days"], measures: ["Commands/s", "Slowest write", "Memory"], full: (length) => `full in ${length}`,
        trends: { memory: "Memory", hit_rate: "Hit rate", evictions: "Evictions/s", connections: "Connections", lag: "Replication lag" },
        legend: { primary: "primary", replica: "replica", failed: "no answer, or not in sync", unknown: "not known", outage: "no writes", alone: "no replica in sync" } },
  zh: { shard: "分片", hours: ["1 小时", "24 小时", "30 天"], measures: ["命令/秒", "最慢写入", "内存"], full: (length) => `${length}后写满`,
        trends: { memory: "内存", hit_rate: "命中率", evictions: "淘汰键数/秒", connections: "连接数", lag: "复制延迟" },
        legend: { primary: "主节点", replica: "副本", failed: "无响应或未同步", unknown: "状态未知", outage: "无法写入", alone: "没有已同步的副本" } },
};
const HOURS = [1, 24, 720]; // the time ranges
const MANY_SHARDS = 8; // more shards get a compact layout
const HEAD = 18, FOOT = 6; // pixels above and below the columns, for labels and the amber line
const rate = (value) => (value && value < 10 ? `${+value.toPrecision(2)}` : count(value));
const milliseconds = (value) => (value === null ? UNKNOWN : `${count(value)} ms`);
const TRENDS = { memory: size, hit_rate: percent, evictions: rate, connections: count, lag: size }; // figure -> its format
const MEASURES = [count, milliseconds, size]; // the formats of a shard's figures
let hours = HOURS[0];
let measure = 0; // what the shards' charts show: an index into MEASURES

function showCharts() {
  const words = CHART_WORDS[language];
  const look = [innerWidth, document.fonts.status, matchMedia("(prefers-color-scheme: dark)").matches];
  const time = (share) => clock(chart.from + (chart.to - chart.from) * share, hours > 24 ? DAY : MINUTE);
  buttons("ranges", words.hours, HOURS.indexOf(hours), (i) => { hours = HOURS[i]; refresh(); });
  buttons("measures", words.measures, measure, (i) => { measure = i; show(); });
  redraw("trends", [state.traffic, chart.traffic, chart.from, look], (parent) => {
    const hasReplicas = state.shards.some((shard) => shard.nodes.length > 1);
    const plots = Object.entries(TRENDS).filter(([figure]) => figure !== "lag" || hasReplicas).map(([figure, format]) => {
      const trend = element(parent, "div", "trend"), points = chart.traffic.map((row) => [row.time, row[figure]]);
      element(trend, "span", "", words.trends[figure]);
      element(trend, "b", "", format(state.traffic[figure]));
      const top = scaleTop(points, format), canvas = plot(trend, format(top)), times = element(trend, "div", "times");
      for (const share of [0, 1]) element(times, "div", "", time(share));
      return [canvas, points, top];
    });
    for (const [canvas, points, top] of plots) columns(canvas, canvas.clientWidth, canvas.clientHeight, points, top);
  });
  // with many shards, those with a fault come first
  const rank = (shard) => (state.shards.length <= MANY_SHARDS ? 0 : !shard.writable ? -2 : shard.missing ? -1 : 0);
  state.shards.sort((a, b) => rank(a) - rank(b));
  redraw("shards", [state.shards, chart, measure, look], (parent) => {
    const points = (rows) => rows.map((point) => [point[0], point[1 + measure]]);
    const top = scaleTop(points(Object.values(chart.shards).flat()), MEASURES[measure]);
    const canvases = state.shards.map((shard) => row(parent, shard, MEASURES[measure](top)));
    // Read the size once: each read after a change makes the browser lay out the page again.
    const { clientWidth: width, clientHeight: height } = canvases[0], labelEnd = canvases[0].nextSibling.offsetWidth;
    state.shards.forEach((shard, i) => {
      const pen = columns(canvases[i], width, height, points(chart.shards[shard.number] || []), top);
      faults(pen, shard.number, width, height, labelEnd);
    });
  });
  redraw("axis", [chart.from, hours], (parent) => {
    const axis = element(parent, "div");
    for (let i = 0; i <= 4; i++) element(axis, "span", "", time(i / 4));
  });
  redraw("legend", null, (parent) => {
    parent.className = "nodes";
    for (const [kind, text] of Object.entries(words.legend)) element(parent, "div", kind, text);
  });
}

// The value of a chart's upper line: the next round number.
function scaleTop(points, format) {
  if (format === percent) return 1;
  const highest = Math.max(1, ...points.map((point) => point[1]));
  const unit = format === size ? 1024 ** Math.floor(Math.log2(highest) / 10) : 1;
  const power = 10 ** Math.floor(Math.log10(highest / unit));
  return Math.min(Math.ceil(highest / unit / power) * power * unit, format === size ? unit * 1024 : Infinity);
}

function plot(parent, topLabel) {
  const created = element(parent, "div", "plot"), canvas = element(created, "canvas");
  element(created, "small", "", topLabel);
  return canvas;
}

function row(parent, shard, topLabel) {
  const words = CHART_WORDS[language], created = element(parent, "div", "shard"), nodes = element(created, "div", "nodes");
  if (shard.number) element(nodes, "b", "", `${words.shard} ${shard.number}`);
  for (const node of shard.nodes) element(nodes, "div", node.role, node.name).title = words.legend[node.role];
  const canvas = plot(created, topLabel);
  element(created, "div", measure === 0 ? "number chosen" : "number", count(shard.commands));
  element(created, "div", measure === 1 ? "number chosen" : "number", milliseconds(shard.slowest));
  const memory = element(created, "div", shard.full_in ? "memory soon" : "memory"), used = `${(shard.memory / 2 ** 20).toFixed(0)}`;
  if (shard.limit && shard.memory !== null) Object.assign(element(memory, "progress"), { max: shard.limit, value: shard.memory });
  element(memory, "div", "", shard.memory === null ? UNKNOWN : shard.full_in ? words.full(shard.full_in[language])
    : shard.limit ? `${used} / ${(shard.limit / 2 ** 20).toFixed(0)} MiB` : `${used} MiB`);
  return canvas;
}

const styled = (name) => getComputedStyle(document.body).getPropertyValue(name);
const position = (time, width) => (time - chart.from) / (chart.to - chart.from) * width;

// Draws a column for each [time, value], between the lines for 0 and for top. Times without a value stay empty.
function columns(canvas, width, height, points, top) {
  const ratio = devicePixelRatio, foot = height - FOOT, step = position(chart.from + chart.step, width);
  canvas.width = width * ratio;
  canvas.height = height * ratio;
  const pen = canvas.getContext("2d");
  pen.scale(ratio, ratio);
  pen.fillStyle = styled("--line");
  for (const y of [HEAD, (HEAD + foot) / 2, foot]) pen.fillRect(0, Math.round(y), width, 1);
  pen.fillStyle = styled("--blue");
  for (const [time, value] of points) {
    const tall = value === null ? 0 : Math.max(1, value / top * (foot - HEAD));
    pen.fillRect(Math.min(position(time, width), width - 2), foot - tall, step > 3 ? step - 1 : step, tall);
  }
  return pen;
}

// Draws a shard's outages in red with their duration, and an amber line while no replica was in sync.
function faults(pen, number, width, height, labelEnd) {
  const x = (time) => position(time, width), foot = height - FOOT;
  pen.font = `700 13px ${styled("--digits")}`;
  const labels = []; // where labels would overlap, the longest outage keeps its label
  for (const [shard, began, ended, length] of [...chart.outages].sort((a, b) => (b[2] - b[1]) - (a[2] - a[1]))) {
    if (shard !== number) continue;
    pen.fillStyle = styled("--red");
    const left = Math.min(Math.max(0, x(began)), width - 4);
    pen.fillRect(left, HEAD, Math.max(4, x(ended) - left), foot - HEAD);
    const wide = pen.measureText(length[language]).width, at = Math.min(Math.max(labelEnd + 8, left - wide / 2), width - wide);
    if (labels.some(([from, to]) => at < to + 8 && at + wide + 8 > from)) continue;
    pen.fillText(length[language], at, 13);
    labels.push([at, at + wide]);
  }
  pen.fillStyle = styled("--amber");
  for (const [shard, began, ended] of chart.alone) if (shard === number) pen.fillRect(x(began), foot + 2, Math.max(4, x(ended) - x(began)), 3);
}
