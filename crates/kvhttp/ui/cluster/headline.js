// The sentence at the top of the view, which says whether the cluster can commit, and why.

import { el, setAttributes, setText } from "../dom.js";
import * as model from "./model.js";
import { count, list } from "./words.js";

/** @import { Cluster, Finding, Member } from "./types.js" */

/** @typedef {{tone: "ok" | "warn" | "danger" | "", title: string, detail: string}} Summary */

export function createHeadline() {
  const title = el("h1", {}, "Loading the cluster…");
  const detail = el("p", { class: "muted" });
  const element = el("div", { class: "headline", role: "status" }, title, detail);
  /** @param {Summary} summary */
  const show = (summary) => {
    setAttributes(element, { "data-tone": summary.tone });
    setText(title, summary.title);
    setText(detail, summary.detail);
  };
  return { element, show };
}

/**
 * @param {Cluster} cluster
 * @returns {Summary}
 */
export function summarize(cluster) {
  const leader = model.leaderOf(cluster);
  if (leader) return withLeader(cluster, leader);
  if (cluster.demo && !cluster.members.some(model.isReachable)) {
    const detail = "Committed entries are safe on disk. Start or resume a majority to continue.";
    return { tone: "danger", title: "No server is running.", detail };
  }
  const own = cluster.members.find(({ id }) => id === cluster.server)?.report;
  if (own?.role === "removed") {
    const title = `${cluster.server} was removed from the cluster.`;
    return { tone: "danger", title, detail: "Open the page of a current member." };
  }
  if (own?.role === "joining" || model.voters(cluster.members).length === 0) {
    const title = `${cluster.server ?? "The server"} is waiting to bootstrap or join a cluster.`;
    return { tone: "warn", title, detail: absences(cluster) };
  }
  return withSilentLeader(cluster) ?? withoutLeader(cluster);
}

/**
 * @param {Cluster} cluster
 * @param {model.Reporting} leader
 * @returns {Summary}
 */
function withLeader(cluster, leader) {
  const sides = model.sides(cluster);
  const side = sides.find((members) => members.includes(leader)) ?? cluster.members;
  const leads = `${leader.id} leads term ${leader.report.term}`;
  if (model.hasMajority(cluster, side)) return withMajority(cluster, leads, side);
  const reach = `reaches only ${share(cluster, side)}`;
  if (!cluster.demo && leader.id !== cluster.server) {
    const title = `${leads}, but ${cluster.server} ${reach}.`;
    return { tone: "warn", title, detail: absences(cluster) };
  }
  const rivals = sides.find((members) => model.hasMajority(cluster, members));
  const detail = rivals
    ? `${list(ids(rivals.filter(model.isReachable)))} are a majority and can elect a new leader.`
    : `${absences(cluster)} A majority is ${model.majority(cluster)}.`;
  return { tone: "danger", title: `${leads} but cannot commit: it ${reach}.`, detail };
}

/**
 * @param {Cluster} cluster
 * @param {string} leads
 * @param {Member[]} side The leader's side.
 * @returns {Summary}
 */
function withMajority(cluster, leads, side) {
  const [needed, all] = [model.majority(cluster), model.voters(cluster.members).length];
  const available = model.voters(side).filter(model.isReachable).length;
  const spare = available - needed;
  const further = available < all ? "more " : "";
  const title = spare > 0
    ? `${leads}, and the cluster tolerates ${count(spare, `${further}failure`)}.`
    : `${leads}, but the cluster cannot tolerate ${further ? "another" : "a"} failure.`;
  const deposed = cluster.members
    .filter((member) => model.isReporting(member) && model.isDeposed(cluster, member))
    .map(({ id, report }) => `${id} still believes that it leads term ${report?.term}.`);
  const apart = ids(cluster.members.filter((member) => !side.includes(member)));
  const rule = all === 1
    ? "A write is committed once the only voter has stored it."
    : `A new write is committed once it is stored on ${needed} of the ${all} voters.`;
  const slow = (cluster.slow ?? []).map(slowness);
  const partitioned = are(apart, "partitioned from the leader");
  const detail = [absences(cluster), partitioned, ...deposed, ...slow, rule].join(" ").trim();
  return { tone: available < all || slow.length > 0 ? "warn" : "ok", title, detail };
}

/**
 * Omits the measurements, because a screen reader announces every change of the headline.
 * @param {Finding} finding
 */
function slowness({ server, kind }) {
  if (server === null) return "All disks are slow.";
  return `${server} has a slow ${kind === "slow_disk" ? "disk" : "link"}.`;
}

/**
 * Describes a leader that has followers, but no current report of its own.
 * @param {Cluster} cluster
 * @returns {Summary | undefined}
 */
function withSilentLeader(cluster) {
  const latest = model.latestLeader(cluster);
  const leader = cluster.members.find(({ id }) => id === latest?.id);
  const reporting = cluster.members.filter(model.isReporting);
  const isFollowed = reporting.some(({ report }) => report.leader === latest?.id);
  if (!latest || !leader || !isFollowed || cluster.demo) return undefined;
  if (!model.hasMajority(cluster, cluster.members)) return undefined;
  if (leader.state === "up") return undefined;
  return {
    tone: "warn",
    title: `${cluster.server} cannot reach ${leader.id}, the leader of term ${latest.term}.`,
    detail: `If ${leader.id} has failed, the other voters will elect a new leader.`,
  };
}

/**
 * @param {Cluster} cluster
 * @returns {Summary}
 */
function withoutLeader(cluster) {
  const side = model.sides(cluster).find((members) => model.hasMajority(cluster, members));
  if (!side) {
    const detail = `${absences(cluster)} An election needs ${model.majority(cluster)} votes.`;
    return { tone: "danger", title: whyNoMajority(cluster), detail };
  }
  const electors = model.voters(side).filter(model.isReporting);
  /** @param {string} role */
  const inRole = (role) => electors.filter(({ report }) => report.role === role);
  const [candidates, preCandidates] = [inRole("candidate"), inRole("pre-candidate")];
  let reason = "the followers are waiting for an election timeout";
  if (candidates.length > 0) {
    const term = Math.max(...candidates.map(({ report }) => report.term));
    reason = `${list(ids(candidates))} requested votes for term ${term}`;
  } else if (preCandidates.length > 0) {
    reason = `${list(ids(preCandidates))} requested pre-votes`;
  } else if (cluster.demo?.frozen) {
    reason = "no election starts while time is frozen";
  } else if (electors.every(({ id }) => cluster.demo?.stopped_clocks.includes(id))) {
    reason = "no election starts while the clocks are stopped";
  }
  const needs = `Writes wait until a server wins ${count(model.majority(cluster), "vote")}.`;
  const detail = `${absences(cluster)} ${needs}`;
  return { tone: "warn", title: `There is no leader: ${reason}.`, detail };
}

/** @param {Cluster} cluster */
function whyNoMajority(cluster) {
  if (cluster.demo?.partition) {
    return "The cluster cannot commit: no side of the partition has a majority.";
  }
  const available = share(cluster, cluster.members);
  return cluster.demo
    ? `The cluster cannot commit with only ${available} running.`
    : `${cluster.server} cannot commit: it reaches only ${available}.`;
}

/**
 * Returns "1 of 3 voters".
 * @param {Cluster} cluster
 * @param {Member[]} side
 */
export function share(cluster, side) {
  const available = model.voters(side).filter(model.isReachable).length;
  return `${available} of ${count(model.voters(cluster.members).length, "voter")}`;
}

/** @param {Cluster} cluster */
function absences(cluster) {
  const sentences = ["killed", "stopped", "paused", "unreachable"].map((state) =>
    are(ids(cluster.members.filter((member) => model.stateOf(cluster, member) === state)), state));
  return [cluster.demo?.frozen && "Time is frozen.", ...sentences].filter(Boolean).join(" ");
}

/**
 * @param {string[]} servers
 * @param {string} state
 */
function are(servers, state) {
  if (servers.length === 0) return "";
  const [singular, plural] = state === "killed" ? ["was", "were"] : ["is", "are"];
  return `${list(servers)} ${servers.length === 1 ? singular : plural} ${state}.`;
}

/** @param {Member[]} members */
function ids(members) {
  return members.map(({ id }) => id);
}
