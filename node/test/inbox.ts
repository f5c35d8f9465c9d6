/** What has arrived for a driver and no command has taken yet. */
export class Inbox<Item> {
  readonly items: Item[] = [];
  #failure: { error: unknown } | undefined;
  #wake: (() => void) | undefined;

  add(item: Item): void {
    this.items.push(item);
    this.#wake?.();
  }

  /** Makes each `wait` throw once the items are taken. */
  fail(error: unknown): void {
    this.#failure = { error };
    this.#wake?.();
  }

  /** Waits until there is an item, but at most `ms`. */
  async wait(ms: number): Promise<void> {
    if (this.items.length === 0 && !this.#failure) {
      let timer: NodeJS.Timeout | undefined;
      await new Promise<void>((resolve) => (timer = setTimeout((this.#wake = resolve), ms)));
      clearTimeout(timer);
    }
    if (this.items.length === 0 && this.#failure) throw this.#failure.error;
  }
}
