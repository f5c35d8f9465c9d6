// The one rule for what the page may present as current: whatever has arrived more than three polls
// ago is old.
import { duration } from "./format.js";
import { html } from "./html.js";

export const POLL_MS = 2_000;
const OLD_MS = 3 * POLL_MS;

/** The moment at which a response has arrived. */
export class Arrival {
  #wall = Date.now();
  #steady = performance.now();

  /** The steady clock may stand still while the computer sleeps, and the other one may be set back. */
  get ageMs() {
    return Math.max(Date.now() - this.#wall, performance.now() - this.#steady);
  }

  get isOld() {
    return this.ageMs > OLD_MS;
  }

  /** Such as "14 s". */
  get age() {
    return duration(this.ageMs / 1000);
  }
}

/** Marks what follows it, if that is old. */
export const OldNote = ({ arrival }) => arrival?.isOld && html`
  <p class="old"><b>Not current.</b> This is the state of ${arrival.age} ago.</p>`;
