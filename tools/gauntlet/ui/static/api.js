// Calls to server.py, and the login that they may need.
// The token is in sessionStorage: unlike a cookie it is never sent unasked, and other ports cannot read it.

import { byId, update } from "./dom.js";
import { nextEvent } from "./timing.js";
import { problem } from "./widgets.js";

const dialog = byId("login");
const form = dialog.querySelector("form");
const account = byId("account");
const logins = new EventTarget();
let permissions = null;

const failure = (answer) => Object.assign(new Error(answer.error.replace("etcdserver: ", "")), answer);

async function post(name, body, signal) {
  const headers = { "Content-Type": "application/json", "X-Gauntlet-UI": "1" };
  if (sessionStorage.token) headers.Authorization = sessionStorage.token;
  const request = { method: "POST", headers, body: JSON.stringify(body), signal };
  const response = await fetch(`api/${name}`, request).catch(() => {
    throw new Error("Gauntlet does not answer");
  });
  if (response.ok) return response;
  throw failure(await response.json().catch(() => ({ error: `HTTP status ${response.status}` })));
}

/** When etcd asks for a login, the request waits for one and is sent again. */
async function postAsUser(name, makeBody, signal) {
  for (;;) {
    const token = sessionStorage.token;
    try {
      return await post(name, await makeBody(), signal);
    } catch (error) {
      if (error.message === "permission denied") permissions = null; // the roles may have changed
      if (!error.login) throw error;
      if (token !== sessionStorage.token) continue;
      sessionStorage.removeItem("token");
      Object.assign(account, { hidden: false, textContent: "Log in", onclick: () => dialog.showModal() });
      if (byId("run-view").hidden) dialog.showModal();
      await nextEvent(logins, "login");
    }
  }
}

/** The ranges of keys that the user may read, or null for all. */
export async function readable() {
  permissions ??= postAsUser("permissions", () => ({ user: sessionStorage.user ?? "" })).then((r) =>
    r.json(),
  );
  try {
    return (await permissions).readable;
  } catch (error) {
    permissions = null;
    throw error;
  }
}

const withRanges = (body) => async () => ({ ...body, readable: await readable() });

export const call = async (name, body = {}) => (await postAsUser(name, () => body)).json();
export const children = async (body) => (await postAsUser("children", withRanges(body))).json();

/** The messages of changes.py. */
export async function* watch(seen, signal) {
  const response = await postAsUser("watch", withRanges({ seen }), signal);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop();
    for (const message of lines.map((line) => JSON.parse(line))) {
      if ("error" in message) throw failure(message);
      yield message;
    }
  }
}

/** Opens the login if calls are waiting for it. */
export function offerLogin() {
  if (!account.hidden && !sessionStorage.token) dialog.showModal();
}

function showUser() {
  account.hidden = false;
  account.textContent = `Log out ${sessionStorage.user}`;
  account.onclick = () => {
    sessionStorage.clear();
    location.reload();
  };
}

form.onsubmit = async (event) => {
  event.preventDefault();
  const user = form.user.value;
  const previous = sessionStorage.user ?? user;
  try {
    const { token } = await (await post("login", { user, password: form.password.value })).json();
    Object.assign(sessionStorage, { user, token });
  } catch (error) {
    return update(byId("login-problem"), problem(error.message));
  }
  if (user !== previous) return location.reload(); // nothing that the other user read or began may stay
  form.password.value = "";
  permissions = null;
  update(byId("login-problem"));
  dialog.close();
  showUser();
  logins.dispatchEvent(new Event("login"));
};

if (sessionStorage.token) showUser();
