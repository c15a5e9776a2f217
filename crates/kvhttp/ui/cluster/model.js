// What the members' reports say when they are taken together: who leads, who can form a majority,
// and how far each log is behind. The reports are taken at slightly different moments.

/** @import { Cluster, Member, Report } from "./types.js" */

/** @typedef {Member & {report: Report}} Reporting */

/**
 * @param {Member} member
 * @returns {member is Reporting}
 */
export function isReporting(member) {
  return member.state === "up" && member.report !== null;
}

/**
 * An ID occurs twice while a wiped server waits to replace its predecessor.
 * @param {{member: Member}} item
 */
export function memberKey({ member }) {
  return `${member.id} ${member.incarnation}`;
}

/** @param {Member} member */
export function isReachable(member) {
  return member.state === "up";
}

/**
 * Returns the member's state for display. Only the demo knows that a server was killed.
 * @param {Cluster} cluster
 * @param {Member} member
 */
export function stateOf({ demo }, { id, state }) {
  return state === "stopped" && demo?.killed.includes(id) ? "killed" : state;
}

/** @param {Member[]} members */
export function voters(members) {
  return members.filter((member) => member.kind === "voter");
}

/** @param {Cluster} cluster */
export function majority(cluster) {
  return Math.floor(voters(cluster.members).length / 2) + 1;
}

/**
 * Returns the groups of members that can exchange messages. Only the demo knows of partitions.
 * @param {Cluster} cluster
 */
export function sides({ members, demo }) {
  return demo?.partition?.map((ids) => members.filter(({ id }) => ids.includes(id))) ?? [members];
}

/**
 * @param {Cluster} cluster
 * @param {Member[]} side
 */
export function hasMajority(cluster, side) {
  return voters(side).filter(isReachable).length >= majority(cluster);
}

/**
 * Returns the leader of the highest term in which any report names one.
 * @param {Cluster} cluster
 */
export function latestLeader({ members }) {
  /** @type {{id: string, term: number} | undefined} */
  let latest;
  for (const { id, report } of members) {
    const leader = report?.role === "leader" ? id : report?.leader;
    if (report && leader && report.term > (latest?.term ?? -1)) {
      latest = { id: leader, term: report.term };
    }
  }
  return latest;
}

/**
 * Returns whether the member believes that it leads, although a later term has a leader.
 * @param {Cluster} cluster
 * @param {Member} member
 */
export function isDeposed(cluster, { report }) {
  return report?.role === "leader" && report.term < (latestLeader(cluster)?.term ?? 0);
}

/**
 * Returns the leader, if it reports and is not deposed.
 * @param {Cluster} cluster
 */
export function leaderOf(cluster) {
  const reporting = cluster.members.filter(isReporting);
  return reporting.find((it) => it.report.role === "leader" && !isDeposed(cluster, it));
}

/**
 * Returns how many of the leader's entries a member lacks, or undefined if that is unknown.
 * @param {Report} leader
 * @param {Member} member
 */
export function lag(leader, { id, kind, report }) {
  if (kind === "joining") return undefined;
  // The leader's own two numbers are from the same moment. But `matched` is 0 until the member has
  // responded to this leader, which does not mean that its log is empty.
  const matched = Object.hasOwn(leader.matched, id) ? leader.matched[id] : 0;
  const stored = matched || (report ? sharedPrefix(leader, report) : undefined);
  return stored === undefined ? undefined : Math.max(0, leader.last - stored);
}

/**
 * Returns the index up to which two logs are known to be equal. By Raft's log matching property,
 * an entry with the same index and term implies that all earlier entries are equal too.
 * @param {Report} leader
 * @param {Report} other
 */
function sharedPrefix(leader, other) {
  const shared = other.log.findLast(({ index, term }) => entryAt(leader, index)?.term === term);
  return Math.max(shared?.index ?? 0, other.commit);
}

/**
 * Returns the index from which the leader will replace another server's entries, or infinity.
 * @param {Report} leader
 * @param {Report} other
 */
export function firstConflict(leader, other) {
  const conflict = other.log.find(({ index, term }) => {
    return (entryAt(leader, index)?.term ?? term) !== term;
  });
  return conflict && other.term <= leader.term ? conflict.index : Infinity;
}

/**
 * @param {Report} report
 * @param {number} index
 */
export function entryAt(report, index) {
  return report.log.find((entry) => entry.index === index);
}

/**
 * Returns the member's role for display, and the class that colors it.
 * @param {Cluster} cluster
 * @param {Member} member
 */
export function roleOf(cluster, member) {
  const { report } = member;
  if (!report) return { name: member.kind, tone: "" };
  if (!isReporting(member)) return { name: `was ${report.role}`, tone: "" };
  if (isDeposed(cluster, member)) return { name: "deposed leader", tone: "danger" };
  if (report.role === "leader") return { name: report.role, tone: "accent" };
  return { name: report.role, tone: report.role.endsWith("candidate") ? "vote" : "" };
}
