// Hover and refresh for the charts and the table of series, which the hub draws. Uses `$` and `$$` of tutti.js.

const CHART_REFRESH_INTERVAL = 30_000;
const SNAP_PIXELS = 8;
const metrics = $("#metrics");
let cursor; // the hovered plot's ID, and the fraction of its width, and the text of an update mark there

// ---- hover: the legend shows the values at the cursor ------------------------

function formatValue(value) { // as in parts/charts.py
  const size = Math.abs(value);
  if (size >= 1e12 || (size && size < 1e-4)) return Number(value.toPrecision(6)).toExponential();
  return (value + 0).toLocaleString("en", size >= 1e5 ? { maximumFractionDigits: 0 } : { maximumSignificantDigits: 6 });
}

function formatWindow({ at, seconds, isApproximate }, offsets) {
  const offset = (time) => (offsets.filter(([since]) => since <= time).pop() ?? offsets[0])[1];
  const fields = (time) => new Date((time + offset(time)) * 1000).toUTCString().split(" ");
  const [, day, month, , start] = fields(at);
  const end = seconds > 60 ? `–${fields(at + seconds)[4].slice(0, 5)}` : "";
  return `${isApproximate ? "about " : ""}${Number(day)} ${month}, ${start.slice(0, 5)}${end}`;
}

function pointsOf(row) {
  row.points ??= JSON.parse(row.dataset.points).map(([at, seconds, low, last, high, isApproximate, y]) =>
    ({ at, seconds, low, last, high, isApproximate, y, start: at, middle: at + seconds / 2, end: at + seconds }));
  return row.points;
}

// Returns the point nearest to a time, or nothing if no point ends or starts within `reach` seconds.
function nearestPoint(points, time, reach) {
  const distance = (point) => Math.abs(point.middle - time);
  return points.filter((each) => distance(each) <= each.seconds / 2 + reach).sort((a, b) => distance(a) - distance(b))[0];
}

// Returns the point whose window has a time. Between two points of an unbroken line, it returns the earlier one without extremes.
function pointAt(points, time, gap) {
  const index = points.filter((each) => each.start <= time).length - 1;
  const [point, next] = [points[index], points[index + 1]];
  if (!point || time < point.end) return point;
  if (next && next.start - point.end < gap) return { ...point, low: undefined, high: undefined };
}

function showCursor(next) {
  cursor = next;
  for (const cell of $$("[data-text]", metrics)) cell.textContent = cell.dataset.text;
  for (const path of $$(".marker, .cursor", metrics)) path.removeAttribute("d");
  const plot = cursor && document.getElementById(cursor.id);
  if (!plot) return;
  (plot.dataset.bars ? showBar : showPoints)(plot);
  $(".update-text", plot.closest(".counter, .chart")).textContent = cursor.text ?? "";
}

function showBar(plot) {
  const distance = ([x]) => Math.abs(x - cursor.fraction * 100);
  const [bar] = JSON.parse(plot.dataset.bars).sort((a, b) => distance(a) - distance(b));
  if (!bar) return;
  $(".cursor", plot).setAttribute("d", `M${bar[0]} 0v100`);
  $(".total", plot.closest(".counter")).textContent = bar[1];
}

function showPoints(plot) {
  const chart = plot.closest(".chart");
  const since = Number(plot.dataset.since);
  const length = plot.dataset.until - since;
  const x = (time) => Math.min(Math.max((time - since) / length, 0), 1) * 100;
  const rows = $$("[data-points]", chart);
  const time = since + cursor.fraction * length;
  const reach = SNAP_PIXELS / plot.clientWidth * length;
  const chosen = nearestPoint(rows.flatMap(pointsOf), time, reach) ?? { at: time, middle: time };
  const [timeCell, valueCell] = $$("thead [data-text]", chart);
  timeCell.textContent = formatWindow(chosen, JSON.parse(plot.dataset.offsets));
  valueCell.textContent = "Last";
  $(".cursor", chart).setAttribute("d", `M${x(chosen.middle)} 0v100`);
  for (const row of rows) {
    const point = pointAt(pointsOf(row), chosen.middle, Number(row.dataset.gap));
    const values = point && [point.last, point.low, point.high].map((each) => each === undefined ? each : [formatValue(each), row.dataset.unit].filter(Boolean).join(" "));
    $$("td", row).forEach((cell, index) => { cell.textContent = values?.[index] ?? "–"; });
    if (point) $(`.${row.className} .marker`, chart).setAttribute("d", `M${x(point.middle)} ${point.y}h0`);
  }
}

function onChartPointer({ target, clientX }) {
  const row = target.closest?.("[data-points]");
  for (const line of $$(".series", metrics)) {
    line.classList.toggle("faint", row?.closest(".chart") === line.closest(".chart") && !line.matches(`.${row.className}`));
  }
  const plot = target.closest?.(".plot");
  if (!plot) return cursor && showCursor();
  const box = plot.getBoundingClientRect();
  const text = target.closest(".update")?.querySelector("title").textContent;
  showCursor({ id: plot.id, fraction: Math.min(Math.max((clientX - box.left) / box.width, 0), 1), text });
}

function onChartKey({ target, key }) {
  const steps = target.dataset.bars ? JSON.parse(target.dataset.bars).length || 1 : 120;
  const step = { ArrowLeft: -1 / steps, ArrowRight: 1 / steps }[key];
  if (!step || !target.matches(".plot")) return showCursor();
  showCursor({ id: target.id, fraction: Math.min(Math.max((cursor?.fraction ?? 1 + 0.5 / steps) + step, 0), 1) });
}

// ---- refresh: the URL holds the range and the page ---------------------------

async function refreshCharts() {
  if (document.hidden) return;
  const address = location.href;
  const response = await fetch(address, { signal: AbortSignal.timeout(CHART_REFRESH_INTERVAL) }).catch(() => undefined);
  const html = await response?.text().catch(() => "");
  if (address !== location.href) return; // a search has replaced the table meanwhile
  const page = new DOMParser().parseFromString(html ?? "", "text/html");
  const next = $("#metrics", page);
  metrics.classList.toggle("outdated", !next);
  if ($("[data-polled]")) { // a site link's page has no live stream
    if (response?.status === 401) return location.reload(); // shows the error page
    setLive(Boolean(next));
    for (const part of $$("[data-polled]", page)) document.getElementById(part.id)?.replaceWith(part);
  }
  if (!next) return;
  const focused = document.activeElement.id;
  metrics.hidden = next.hidden;
  [...next.children].forEach((part, index) => {
    if (!part.isEqualNode(metrics.children[index])) metrics.children[index].replaceWith(part);
  });
  if (focused) document.getElementById(focused)?.focus({ preventScroll: true });
  // A pointer that was left on a wall display must not hide the current values for ever.
  showCursor(document.documentElement.matches(".wall") ? undefined : cursor);
}

if (metrics) {
  addEventListener("pointermove", onChartPointer);
  addEventListener("pointerdown", onChartPointer);
  addEventListener("pointercancel", () => showCursor()); // the finger scrolls the page
  metrics.addEventListener("keydown", onChartKey);
  document.addEventListener("visibilitychange", refreshCharts);
  setInterval(refreshCharts, CHART_REFRESH_INTERVAL);
}
