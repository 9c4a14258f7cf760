// The console's page. Text from the hub and from devices is only ever inserted as text.

const $ = (selector) => document.querySelector(selector);

// A page of the hub could open this one under the pointer, just before a click.
const FOCUS_DELAY = 1000; // milliseconds
const OUTPUT_MAX = 500_000; // characters; older output is dropped
const NOT_LOGGED_IN = "You are not logged in, and a login link works once. Run edgectl dashboard for another.";
const CONNECTION_LOST = "Lost the connection to edgectl. A submitted action may still be running; see the dashboard.";
const REASONS = {
  changed: "Nothing was signed, because the fleet has changed. Check this new preview.",
  mistyped: "Nothing was signed, because what you typed does not match.",
};

const query = new URLSearchParams(location.search);
const action = query.get("action") ?? "";
const isLog = action.endsWith("logs");
let dashboard = "";
let ticket = "";
let outputLength = 0;
let focusTimer;
let request;

// ---- requests ---------------------------------------------------------------

async function* call(path, parameters) {
  request = new AbortController();
  const response = await fetch(`${path}?${new URLSearchParams(parameters)}`, {
    method: "POST",
    headers: { Authorization: localStorage.getItem("token") ?? "" },
    credentials: "omit",
    referrerPolicy: "strict-origin", // with no-referrer, some browsers send "Origin: null"
    signal: request.signal,
  });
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
  clearOutput();
  setState("loading", "wait", "Checking…");
  try {
    for await (const message of call(path, parameters)) handle(message);
  } catch (error) {
    if (error.name === "AbortError") setState("stopped", "inactive", "Stopped.");
  }
  if (["loading", "running"].includes(document.body.dataset.state)) setState("lost", "offline", CONNECTION_LOST);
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
    $("#preview").hidden = isLog;
    setState("running", "busy", isLog ? "Following. Times are in UTC." : "In progress…");
  } else if (message.done) {
    setState("done", "ok", isLog ? "The log has ended." : "Done.");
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
  $("#stop").hidden = state !== "running" || !isLog;
  $("#again").hidden = !action || !["failed", "stopped", "lost"].includes(state);
  restartFocusDelay();
}

function showPreview(shown, reason) {
  ticket = shown.ticket;
  document.title = `${shown.title} · ${shown.fleet}`;
  $("h1").textContent = shown.title;
  $("#fleet").textContent = shown.fleet;
  $("#operator").textContent = `Signing as ${shown.operator}`;
  $("#preview").textContent = $("#output").textContent + shown.lines.join("\n");
  $("#preview").classList.toggle("code", action === "undo"); // a plan has columns
  $("#preview").hidden = false;
  $("#question b").textContent = shown.question;
  $("input").required = Boolean(shown.question);
  $("input").value = "";
  $("#submit").textContent = shown.button;
  $("#back").dataset.path = shown.back;
  updateLinks();
  clearOutput();
  setState("preview", "warning", REASONS[reason] ?? "");
}

function updateLinks() {
  for (const link of document.querySelectorAll("[data-path]")) link.href = dashboard + link.dataset.path;
}

function clearOutput() {
  $("#output").replaceChildren();
  $("#output").hidden = true;
  outputLength = 0;
}

function appendOutput(text) {
  const output = $("#output");
  const isAtEnd = output.scrollHeight - output.scrollTop - output.clientHeight < 20;
  output.hidden = false;
  output.append(text);
  outputLength += text.length;
  while (outputLength > OUTPUT_MAX && output.firstChild !== output.lastChild) {
    outputLength -= output.firstChild.length;
    output.firstChild.remove();
  }
  if (isAtEnd) output.scrollTop = output.scrollHeight;
}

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
  if (!$("#submit").disabled) send("/submit", { ticket, typed: $("input").value });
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
