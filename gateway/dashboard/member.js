// Names a member of a consumer group so that its process can be found.
import { visible } from "./format.js";
import { html } from "./html.js";

/** `client/till` instead of `spiffe://CLUSTER/client/till`. */
export const principalOf = (member) => member.client?.replace(/^spiffe:\/\/[^/]*\//, "");

/** The ids of named members differ only at their ends. */
export const nameOf = (member) => visible(member.name ?? member.client_id) ?? member.id.slice(-8);

export const Member = ({ member }) => html`
  <span class="member" title=${member.id}>${member.by_receipt && "a receipt of "}${nameOf(member)}${" "}
    <small>${member.address ?? principalOf(member)}</small></span>`;
