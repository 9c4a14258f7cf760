// The console's page. Text from the hub and from devices is only ever inserted as text.

import * as backups from "./backups.js";

const $ = (selector) => document.querySelector(selector);

// A page of the hub could open this one under the pointer, just before a click.
const FOCUS_DELAY = 1000; // milliseconds
const OUTPUT_MAX = 2_000_000; // characters; older output is dropped
const IS_PROXIED = location.protocol === "https:"; // behind a login proxy
const NOT_LOGGED_IN = IS_PROXIED ? "You are no longer logged in. Reload this page."
  : "This browser is not logged in to the console. Open the link that edgectl dashboard prints "
    + "after “with the console”, or the console link of edgectl lab status. Each link works once.";
const CONNECTION_LOST = "Lost the connection to edgectl. A submitted action may still be running; see the dashboard.";
const REASONS = {
  changed: "Nothing was signed, because the fleet has changed. Check this new preview.",
  mistyped: "Nothing was signed, because what you typed does not match.",
};

const query = new URLSearchParams(location.search);
const action = query.get("action") ?? "";
const isLog = action.endsWith("logs");
const isBackups = action === "backups";
let result = ""; // shown instead of "Done."
let dashboard = "";
let ticket = "";
let chunks = []; // the output; each of a log's chunks is one line
let outputLength = 0;
let droppedLines = 0;
const dropNotice = new Text();
let focusTimer;
let request;

// ---- requests ---------------------------------------------------------------

async function* call(path, parameters) {
  request = new AbortController();
  const response = await fetch(`${path}?${new URLSearchParams(parameters)}`, {
    method: "POST",
    headers: { "Tutti-Token": localStorage.getItem("token") ?? "none" },
    credentials: IS_PROXIED ? "same-origin" : "omit",
    redirect: "manual", // a proxy redirects to its login page
    referrerPolicy: "strict-origin", // with no-referrer, some browsers send "Origin: null"
    signal: request.signal,
  });
  if (response.status >= 500) return; // a proxy cannot reach edgectl
  if (!response.ok) return yield { error: NOT_LOGGED_IN };
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop();
    for (const line of lines) yield JSON.parse(line);
  }
}

async function send(path, parameters = {}) {
  ticket = "";
  result = "";
  const isBrowsing = ["/files", "/download"].includes(path);
  if (!isBrowsing) clearOutput();
  setState(isBrowsing ? "running" : "loading", "wait", isBrowsing ? "Reading…" : "Checking…");
  try {
    for await (const message of call(path, parameters)) handle(message);
  } catch (error) {
    if (error.name === "AbortError") setState("stopped", "inactive", "Stopped.");
  }
  if (["loading", "running"].includes(document.body.dataset.state)) setState("lost", "offline", CONNECTION_LOST);
  if (isBackups && path === "/submit" && document.body.dataset.state === "done") backups.openFolder();
}

function handle(message) {
  if (message.token) {
    localStorage.setItem("token", message.token);
    setState("leaving", "wait", "Opening the dashboard…");
    location.replace(message.next);
  } else if (message.dashboard) {
    dashboard = message.dashboard;
    updateLinks();
  } else if (message.output) {
    appendOutput(message.output);
  } else if (message.preview) {
    showPreview(message.preview, message.reason);
  } else if (message.started) {
    clearOutput(); // the preview already has the messages so far
    $("#preview").hidden = isLog || isBackups;
    $("#log-tools").hidden = !isLog;
    setState("running", "busy", isLog ? "Following. Times are in UTC." : "In progress…");
  } else if (message.versions) {
    backups.showVersions(message.versions, send);
  } else if (message.folder) {
    backups.showFolder(message.folder);
    result = "Choose a file to download. The live data stays as it is.";
  } else if (message.content) {
    setState("running", "busy", `Downloading… ${(backups.receive(message.content) / 2 ** 20).toFixed(1)} MiB`);
  } else if (message.save) {
    save(backups.takeDownload(), message.save);
    result = `Downloaded ${message.save}.`;
  } else if (message.done) {
    setState("done", "ok", isLog ? "The log has ended." : result || "Done.");
  } else if (message.error) {
    setState("failed", "down", message.error);
  }
}

function preview() {
  return send("/preview", { action, target: query.get("target") ?? "" });
}

// ---- display ----------------------------------------------------------------

function setState(state, badge, text) {
  document.body.dataset.state = state;
  $("#status i").className = `badge ${badge}`;
  $("#status").hidden = !text;
  $("#status span").textContent = text;
  $("#submit").hidden = state !== "preview";
  $("#question").hidden = state !== "preview" || !$("#question b").textContent;
  $("#past-lines").hidden = state !== "preview" || !isLog;
  $("#stop").hidden = state !== "running" || !(isLog || isBackups);
  $("#backups").disabled = state === "running";
  if (state === "loading") $("#backups").hidden = true;
  $("#again").hidden = !action || !["failed", "stopped", "lost"].includes(state);
  restartFocusDelay();
}

function showPreview(shown, reason) {
  ticket = shown.ticket;
  document.title = `${shown.title} · ${shown.fleet}`;
  $("h1").textContent = shown.title;
  $("#fleet").textContent = shown.fleet;
  $("#operator").textContent = shown.user ? `Logged in as ${shown.user}` : `Signing as ${shown.operator}`;
  $("#preview").textContent = outputText(chunks) + shown.lines.join("\n");
  $("#preview").classList.toggle("code", action === "undo"); // a plan has columns
  $("#preview").hidden = false;
  $("#question b").textContent = shown.question;
  $("#question input").required = Boolean(shown.question);
  $("#question input").value = "";
  $("#submit").textContent = shown.button;
  $("#back").dataset.path = shown.back;
  updateLinks();
  clearOutput();
  setState("preview", "warning", REASONS[reason] ?? "");
}

function updateLinks() {
  for (const link of document.querySelectorAll("[data-path]")) link.href = dashboard + link.dataset.path;
}

// ---- output, with a filter and a download for logs ---------------------------

const outputText = (nodes) => nodes.map((each) => each.data).join("");
const isNotice = (chunk) => chunk.data.startsWith("edgectl: "); // such as the mark for missing lines
const isShown = (chunk) => isNotice(chunk) || chunk.data.toLowerCase().includes($("#filter").value.toLowerCase());

function clearOutput() {
  chunks = [];
  outputLength = droppedLines = 0;
  dropNotice.data = "";
  $("#output").replaceChildren();
  $("#output").hidden = $("#log-tools").hidden = true;
  showLineCount();
}

function appendOutput(text) {
  const output = $("#output");
  const isAtEnd = output.scrollHeight - output.scrollTop - output.clientHeight < 20;
  output.hidden = false;
  for (const part of isLog ? text.split(/(?<=\n)/) : [text]) {
    const chunk = new Text(part);
    chunks.push(chunk);
    if (isShown(chunk)) output.append(chunk);
  }
  outputLength += text.length;
  if (outputLength > OUTPUT_MAX) dropOldestOutput();
  showLineCount();
  if (isAtEnd) output.scrollTop = output.scrollHeight;
}

function dropOldestOutput() {
  while (outputLength > OUTPUT_MAX && chunks.length > 1) {
    const oldest = chunks.shift();
    outputLength -= oldest.length;
    droppedLines += oldest.data.split("\n").length - 1;
    oldest.remove();
  }
  dropNotice.data = `edgectl: ${droppedLines} earlier lines are missing here; this page has dropped them\n`;
  $("#output").prepend(dropNotice);
}

function showLineCount() {
  const dropped = droppedLines ? `; ${droppedLines} older ones were dropped` : "";
  const shown = $("#output").childNodes.length - Number(dropNotice.isConnected);
  $("#line-count").textContent = `${shown} of ${chunks.length} lines${dropped}`;
}

function applyFilter() {
  const output = $("#output");
  output.replaceChildren(dropNotice);
  for (const chunk of chunks.filter(isShown)) output.append(chunk);
  output.scrollTop = output.scrollHeight;
  showLineCount();
}

function download() {
  const log = new Blob([dropNotice.data, outputText(chunks.filter(isShown))], { type: "text/plain" });
  save(log, `${query.get("target").replace(/[^a-z0-9]+/g, "-")}.log`);
}

function save(blob, name) {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(blob);
  link.download = name;
  link.click();
  URL.revokeObjectURL(link.href);
}

$("#filter").addEventListener("input", applyFilter);
$("#download").addEventListener("click", download);

// ---- consent ----------------------------------------------------------------

function restartFocusDelay() {
  clearTimeout(focusTimer);
  $("#submit").disabled = true;
  if (!ticket) return;
  focusTimer = setTimeout(() => { $("#submit").disabled = document.hidden || !document.hasFocus(); }, FOCUS_DELAY);
}

for (const name of ["focus", "blur", "pageshow", "visibilitychange"]) addEventListener(name, restartFocusDelay);
addEventListener("pagehide", () => { if (isLog) request?.abort(); });
$("#stop").addEventListener("click", () => request.abort());
$("#again").addEventListener("click", preview);
$("form").addEventListener("submit", (event) => {
  event.preventDefault();
  if ($("#submit").disabled) return;
  send("/submit", { ticket, typed: $("#question input").value, lines: $("#past-lines select").value });
});

// Dropping the fragment also stops a link from moving the focus to a control.
const secret = location.hash.slice(1);
history.replaceState(null, "", location.pathname + location.search);
if (location.pathname === "/") {
  addEventListener("hashchange", () => location.reload());
  send(`/enter/${encodeURIComponent(secret)}`);
} else {
  preview();
}
