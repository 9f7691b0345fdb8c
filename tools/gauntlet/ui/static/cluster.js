// Members, the leader, sizes and alarms.

import { call } from "./api.js";
import { byId, h, update } from "./dom.js";
import { poll } from "./timing.js";
import { badge, facts, meter, problem, size } from "./widgets.js";

const TONES = { leader: "good", learner: "info", unreachable: "bad", "not started": "warn" };
const ALARMS = {
  NOSPACE:
    "Its database has reached the quota. Puts are refused until space is freed and the alarm is disarmed.",
  CORRUPT: "Its data differs from that of the other members.",
};

function card({ id, name, role, status, clientUrls, peerUrls }) {
  const urls = (list) => list.map((url) => h("div.mono", url));
  const numbers = status && {
    Version: status.version,
    Revision: status.revision,
    "Raft term": status.term,
    "Committed index": status.committed,
    "Applied index": status.applied,
    Database: `${size(status.size)}, ${size(status.inUse)} in use`,
    Quota: status.quota > 0 ? [size(status.quota), meter(status.size, status.quota, "Quota used")] : null,
  };
  return h(
    "div.card.member",
    h("div.bar.title", h("h2.grow", name || id), badge(role, TONES[role])),
    status?.errors.map((text) => problem(text)),
    facts("rows", { ID: h("code", id), Clients: urls(clientUrls), Peers: urls(peerUrls), ...numbers }),
  );
}

function overview({ cluster, leader, members, alarms, refusal }) {
  const answering = members.filter(({ status }) => status).length;
  return [
    facts("tiles", {
      Leader: answering ? (leader ?? "none") : "unknown",
      "Members that answer": `${answering} of ${members.length}`,
      Alarms: answering ? alarms.length || "none" : "unknown",
      "Cluster ID": h("code", cluster),
    }),
    refusal && h("p.notice.warn", `A member does not give its status: ${refusal}`),
    alarms.map(({ kind, member }) => problem(h("strong", `${kind} on ${member}. `), ALARMS[kind])),
    h("div.members", members.map(card)),
  ];
}

export function showCluster(_parameters, signal) {
  const draw = (content) => update(byId("cluster-view"), h("h1", "Cluster"), content);
  draw(h("p.soft", "Asking the members…"));
  poll(
    async () => draw(await call("members").then(overview, (error) => problem(error.message))),
    2000,
    signal,
  );
}
