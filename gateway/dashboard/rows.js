// The latest rows of the live view: messages as `{record}`, and gaps as `{gap, messages}`.

export const ROWS_MAX = 500;

export class Rows {
  /** Newest first. */
  list = [];
  #accepts;

  /** Keeps the messages that `accepts` is true for, and all gaps, beginning with those of `earlier`. */
  constructor(accepts = () => true, earlier = []) {
    this.#accepts = accepts;
    this.list = earlier.filter(({ record }) => !record || accepts(record));
  }

  /** The partitions arrive one after the other, so a message may belong behind later ones. */
  addRecord(record) {
    if (!this.#accepts(record)) return;
    const at = this.list.findIndex(({ time }) => time <= record.timestamp);
    this.#insert(at < 0 ? this.list.length : at, { record, time: record.timestamp });
  }

  /** `gap` is the reason. A gap that a message of this `time` has revealed goes right before that. */
  addGap(gap, messages, time = this.list[0]?.time ?? "") {
    const found = this.list.findIndex((row) => row.time <= time);
    const at = found < 0 ? this.list.length : found;
    const next = this.list[at];
    if (next?.gap === gap) this.list[at] = { ...next, messages: next.messages + messages };
    else this.#insert(at, { gap, messages, time });
  }

  #insert(at, row) {
    this.list.splice(at, 0, row);
    this.list.length = Math.min(this.list.length, ROWS_MAX);
  }
}
