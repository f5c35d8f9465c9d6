// Shows how many messages a change of a consumer group would delete.
import { call, groupPath } from "./api.js";
import { html } from "./html.js";

/** Resolves to the sentences for a change such as `{ of: "delete" }`. */
export async function effectsOf(group, change, signal) {
  const { effects } = await call("GET", `${groupPath(group)}/effects?${new URLSearchParams(change)}`, { signal });
  return effects;
}

export const Effects = ({ effects }) => effects.map((effect) => html`<p class="problem" role="alert">This ${effect}.</p>`);
