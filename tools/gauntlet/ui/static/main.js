// Starts the page: sections by the URL's fragment, shortcuts, and the theme.

import { call, offerLogin } from "./api.js";
import { showChanges } from "./changes.js";
import { showCluster } from "./cluster.js";
import { showKey } from "./detail.js";
import { byId } from "./dom.js";
import { showLeases } from "./leases.js";
import { follow } from "./live.js";
import { followRun } from "./run.js";
import { showTree } from "./tree.js";

// Each function gets the fragment's parameters, and a signal that aborts when the user goes elsewhere.
const sections = new Map([
  ["keys", [offerLogin, showTree, showKey]],
  ["changes", [offerLogin, showChanges]],
  ["leases", [offerLogin, showLeases]],
  ["cluster", [offerLogin, showCluster]],
]);
let visit = new AbortController();

function navigate() {
  const [wanted, query] = location.hash.slice(1).split(/\?(.*)/);
  const home = sections.has("run") ? "run" : "keys";
  const name = sections.has(wanted) ? wanted : home;
  const parameters = Object.fromEntries(new URLSearchParams(query));
  visit.abort();
  visit = new AbortController();
  for (const section of document.querySelectorAll("main > section"))
    section.hidden = section.id !== `${name}-view`;
  for (const link of document.querySelectorAll("nav a"))
    link.ariaCurrent = link.hash === `#${name}` ? "page" : null;
  document.title = `${parameters.key ?? byId(`${name}-view`).ariaLabel} · Gauntlet`;
  for (const show of sections.get(name)) show(parameters, visit.signal);
}

document.onkeydown = (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog[open]")) return;
  if (event.target.matches("input[type=search]")) {
    if (event.key === "Escape" && !event.target.value) event.target.blur();
    return;
  }
  const controls = [...document.querySelectorAll("[data-shortcut]")];
  const control = controls.find((each) => each.dataset.shortcut === event.key && each.checkVisibility());
  if (!control) return;
  event.preventDefault();
  if (control.matches("input")) control.select();
  else control.click();
};

const root = document.documentElement;
root.style.colorScheme = localStorage.theme ?? "";
byId("theme").onclick = () => {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  localStorage.theme = root.style.colorScheme =
    (root.style.colorScheme || system) === "dark" ? "light" : "dark";
};
byId("show-help").onclick = () => byId("help").showModal();
for (const button of document.querySelectorAll("[data-close]"))
  button.onclick = () => button.closest("dialog").close();

const about = await call("about");
document.body.classList.toggle("read-only", about.readOnly);
byId("read-only").hidden = !about.readOnly;
if (about.run) {
  byId("run-link").hidden = false;
  sections.set("run", []);
  followRun();
} else {
  byId("endpoints").textContent = about.endpoints.join(", ");
  follow(new AbortController().signal);
}
window.onhashchange = navigate;
navigate();
