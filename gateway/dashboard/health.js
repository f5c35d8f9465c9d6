// Describes the cluster's health in words.
import { plural } from "./format.js";

/** The text for one broker, and for several. */
const STATES = {
  down: ["is down", "are down"],
  suspect: ["is not responding", "are not responding"],
  draining: ["is draining", "are draining"],
  starting: ["is starting", "are starting"],
  catching_up: ["is catching up", "are catching up"],
};
const LIST = new Intl.ListFormat("en");
const WORDS = { ok: "OK", degraded: "Degraded", down: "Down", unknown: "Unknown" };
const OWN_ONLY = "You see the topics and groups that your access rules allow. The health of the cluster needs the permission “monitor”.";

export const nameOf = (cluster, id) =>
  cluster?.brokers.find((broker) => broker.id === id)?.name ?? `broker ${id}`;

/** `{state, word, reasons}`: the health that the header shows. */
export function healthOf({ now, problem, arrival, isCurrent }) {
  if (!isCurrent) return { state: "unknown", word: WORDS.unknown, reasons: [whyUnknown(problem, arrival)] };
  if (!now) return { state: "waiting", word: "", reasons: ["Loading …"] };
  const { cluster } = now;
  if (!cluster) return { state: "hidden", word: "", reasons: [OWN_ONLY] };
  const reasons = cluster.health === "ok" ? [fine(cluster)] : whatIsWrong(cluster);
  return { state: cluster.health, word: WORDS[cluster.health], reasons };
}

export function titleOf(pulse) {
  const { state, word } = healthOf(pulse);
  const name = pulse.now?.cluster_name;
  return [state !== "ok" && word, name, "Quorate"].filter(Boolean).join(" · ");
}

function whyUnknown(problem, arrival) {
  const cause = problem?.message ?? `Waiting for the broker at ${location.host}.`;
  return `No current state for ${arrival.age}. ${cause} The dashboard of another broker may work.`;
}

function fine({ brokers, partitions }) {
  const up = brokers.length === 1 ? "The broker is up" : `All ${brokers.length} brokers are up`;
  if (partitions.total === 0) return `${up}, no topics yet`;
  return `${up}, all replicas of ${plural(partitions.total, "partition")} are in sync`;
}

function whatIsWrong(cluster) {
  const { metadata, partitions, brokers, alarms } = cluster;
  const reasons = [];
  for (const [state, [one, several]] of Object.entries(STATES)) {
    const names = brokers.filter((broker) => (broker.starting ? "starting" : broker.state) === state).map((broker) => broker.name);
    if (names.length > 0) reasons.push(`${LIST.format(names)} ${names.length > 1 ? several : one}`);
  }
  if (metadata.leader === null) {
    reasons.push("the metadata group has no leader: topics cannot be created or changed");
  }
  if (partitions.leaderless > 0) {
    const have = partitions.leaderless === 1 ? "has" : "have";
    reasons.push(`${plural(partitions.leaderless, "partition")} ${have} no leader and cannot be used`);
  }
  // Partitions without a leader are under-replicated too; they are not listed twice.
  if (partitions.under_replicated > partitions.leaderless) {
    const are = partitions.under_replicated === 1 ? "is" : "are";
    reasons.push(`${plural(partitions.under_replicated, "partition")} ${are} under-replicated`);
  }
  reasons.push(...alarms.map((alarm) => alarm.text));
  return reasons.length > 0 ? reasons : ["recovery in progress"];
}
