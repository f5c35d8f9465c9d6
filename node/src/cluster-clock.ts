// The cluster's time, by which a record that has expired in the buffers of the client is left out.

import { steadyMs } from './platform.js';
import type { WireRecord } from './records.js';

/** Quartz clocks differ by less than 200 millionths. */
const SLOWEST_RATE = 0.9998;

/**
 * The earliest that the cluster's clock can show, so nothing expires early. The wall clock of this
 * machine has no part in it.
 */
export class ClusterClock {
  #originMs = -Infinity;

  /** Notes a time that a gateway has sent, however long ago. */
  observe(clusterMs: number): void {
    const originMs = clusterMs - elapsedMs();
    if (originMs > this.#originMs) this.#originMs = originMs;
  }

  hasExpired({ headers }: Pick<WireRecord, 'headers'>): boolean {
    const values = headers?.['quorate-expires'];
    if (values === undefined) return false;

    const micros = Array.isArray(values) ? values[0] : values;
    return typeof micros === 'string' && /^\d+$/.test(micros) && Number(micros) <= (this.#originMs + elapsedMs()) * 1000;
  }
}

function elapsedMs(): number {
  return steadyMs() * SLOWEST_RATE;
}
