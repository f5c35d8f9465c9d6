// Shows an error: what happened, its code, and what to do.
import { html } from "./html.js";

const HELP = {
  401: "Your login has expired. Log in again.",
  403: "An administrator can allow it with quorate acl allow.",
  404: "It may have been deleted.",
  413: "Make the message smaller, or raise the topic's record_bytes_max.",
  416: "Choose a position between the oldest message and the end of the partition.",
  429: "A quota or a limit of the broker is reached. Wait a moment.",
  507: "The disk of a broker is full. Free disk space, or shorten the topic's retention.",
};

/** Waiting does not help with a quota on storage. */
const helpFor = ({ status, retryable }) => (status === 429 && !retryable ? "See Quotas for the limits and their use." : HELP[status]);

/** `unknown` says what an unknown outcome means for this request. */
export const ProblemNote = ({ problem, again, unknown }) => html`
  <div class="problem" role="alert">
    <p><b>${problem.title ?? "The request failed"}</b>
      ${problem.code && html` <code>${problem.code}</code>`}</p>
    ${problem.message !== problem.title && html`<p>${problem.message}</p>`}
    ${problem.outcome === "unknown" && html`<p>${unknown ?? "The change may have been made all the same."}</p>`}
    <p class="quiet">${problem.help ?? helpFor(problem) ?? ""}
      ${problem.code && html` More: <code>quorate explain ${problem.code}</code>`}</p>
    ${again && problem.retryable && html`<button onClick=${again}>Try again</button>`}
  </div>`;

export const leaderlessOf = (topic) => topic.partition_list.filter(({ leader }) => leader === null).map(({ partition }) => partition);

/** Names the partitions whose messages a list lacks. */
export function Leaderless({ partitions }) {
  const subject = partitions.length === 1 ? `Partition ${partitions} has` : `The partitions ${partitions.join(", ")} have`;
  return partitions.length > 0 && html`
    <p class="warn unread" role="status">${subject} no leader. Those messages are missing here until there is one.</p>`;
}
