// The console's file browser for backups and restore points. Names are only ever inserted as text.

const $ = (selector) => document.querySelector(selector);

const ROWS_MAX = 500; // the filter finds the others

let send;
let versions = [];
let folder = { path: "/", files: [] };
let parts = []; // of the running download; the browser may keep blobs on disk

export function showVersions(listed, sendRequest) {
  versions = listed;
  send = sendRequest;
  const volumes = new Set(versions.map((each) => each.volume));
  $("#volume").replaceChildren(...[...volumes].sort().map((name) => new Option(name)));
  $("#backups").hidden = false;
  offerVersions();
}

function offerVersions() {
  const options = versions.map((each, index) => new Option(each.label, index));
  $("#version").replaceChildren(...options.filter((_, index) => versions[index].volume === $("#volume").value));
  folder.path = "/";
}

function request(endpoint, path, kind = "") {
  const { name, id } = versions[$("#version").value];
  parts = [];
  send(endpoint, { name, id, path, kind });
}

// The old rows go at once, so that a failed request never shows them under another version.
export function openFolder(path = folder.path) {
  showFolder({ path, files: [] });
  $("#file-count").textContent = "";
  request("/files", path);
}

function button(text, onClick, className = "") {
  const element = Object.assign(document.createElement("button"), { type: "button", textContent: text, className });
  element.addEventListener("click", onClick);
  return element;
}

export function showFolder(listed) {
  folder = listed;
  const steps = folder.path.split("/").filter(Boolean);
  const openStep = (count) => () => openFolder(`/${steps.slice(0, count).join("/")}`);
  $("#path").replaceChildren(...[$("#volume").value, ...steps].map((name, count) => button(`${name}/`, openStep(count), "name")));
  $("#file-filter").value = "";
  showRows();
}

function showRows() {
  const wanted = $("#file-filter").value.toLowerCase();
  const matches = folder.files.filter((each) => each.label.toLowerCase().includes(wanted));
  $("#files tbody").replaceChildren(...matches.slice(0, ROWS_MAX).map(buildRow));
  $("#file-count").textContent = `${Math.min(matches.length, ROWS_MAX)} of ${folder.files.length} entries`;
}

function buildRow(file) {
  const path = `${folder.path}/${file.name}`;
  const name = file.kind === "folder" ? button(`${file.label}/`, () => openFolder(path), "name") : file.label;
  const download = button("Download", () => request("/download", path, file.kind));
  download.setAttribute("aria-label", `Download ${file.label}`);
  const row = document.createElement("tr");
  for (const content of [name, file.size, file.time, ["file", "folder"].includes(file.kind) ? download : ""]) {
    row.insertCell().append(content);
  }
  return row;
}

// Returns the number of bytes so far.
export function receive(base64) {
  const part = new Blob([Uint8Array.from(atob(base64), (each) => each.charCodeAt(0))]);
  parts.push({ part, end: (parts.at(-1)?.end ?? 0) + part.size });
  return parts.at(-1).end;
}

export const takeDownload = () => new Blob(parts.splice(0).map((each) => each.part), { type: "application/octet-stream" });

$("#volume").addEventListener("change", () => {
  offerVersions();
  openFolder();
});
$("#version").addEventListener("change", () => openFolder());
$("#file-filter").addEventListener("input", showRows);
$("#download-folder").addEventListener("click", () => request("/download", folder.path, "folder"));
