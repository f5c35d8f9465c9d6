"""What a topic stores, under whose name, and what its subscriptions and tables return."""

from itertools import combinations, pairwise

from search.model.findings import Findings
from search.model.records import SKEW_S, Message, Outcome, Place, Record, Seen, partition_of


class Topic:
    def __init__(
        self,
        findings: Findings,
        partitions: int,
        *,
        is_compacted: bool,
        stores_publisher: bool,
        retention: float,
    ) -> None:
        self._findings = findings
        self.is_compacted = is_compacted
        self._stores_publisher = stores_publisher
        self._retention = retention
        # Each number of partitions that the topic has had.
        self.counts = [partitions]
        self.messages: dict[str, Message] = {}
        self.records: dict[Place, Record] = {}
        self._newest: dict[str, Record] = {}

    def learn(self, seen: Seen, now: float) -> Record:
        """Takes a record that some reader got."""
        if known := self.records.get(seen.place):
            self._compare(seen, known, now)
            return known

        message = self.messages.get(seen.value)
        if message is None or message.key != seen.key:
            raise self._findings.give_up("invented-record", f"nobody has published {seen}")
        if message.outcome is Outcome.REFUSED:
            self._findings.add("stored-despite-refusal", f"{seen} was refused")
        if len(message.records) >= message.records_max:
            self._findings.add("stored-twice", f"{seen} repeats {message.records[0]}")

        record = Record(seen, message, now, is_copy="quorate-redrive" in seen.headers)
        if not record.is_copy:
            self._check_origin(record)
            self._check_times(record)
        message.records.append(record)
        self.records[seen.place] = record
        if record.key not in self._newest or self._newest[record.key].precedes(record):
            self._newest[record.key] = record
        return record

    def _compare(self, seen: Seen, known: Record, now: float) -> None:
        """C1. In a compacted topic, an expired message comes as a tombstone."""
        is_tombstone = self.is_compacted and not seen.value and known.may_have_expired(now)
        has_value = is_tombstone or seen.value == known.seen.value
        has_publisher = seen.publisher in (None, known.seen.publisher)
        if not (has_value and has_publisher and seen.key == known.key):
            self._findings.add("record-changed", f"{seen!r} was {known.seen!r}")

    def _check_origin(self, record: Record) -> None:
        """P21 and P13."""
        publisher = record.message.publisher if self._stores_publisher else ""
        if record.seen.publisher not in (None, publisher):
            text = f"{record} names `{record.seen.publisher}` instead of `{publisher}`"
            self._findings.add("wrong-publisher", text)

        places = {partition_of(record.key, count) for count in self.counts}
        if record.key and record.partition not in places:
            self._findings.add("wrong-partition", f"{record} has the key {record.key}")

    def _check_times(self, record: Record) -> None:
        """T4: a delay and a time to live begin when the message is sent."""
        message, seen = record.message, record.seen
        for header, duration in ("deliver-at", message.delay), ("expires", message.ttl):
            if micros := seen.headers.get(f"quorate-{header}"):
                error = int(micros) / 1e6 - duration - seen.appended
                if not message.sent - record.known - SKEW_S <= error <= SKEW_S:
                    self._findings.add("wrong-time", f"`{header}` of {record} is {error:.0f} s off")
                    record.clock_error = error

    def audit(self, stored: list[Seen], now: float) -> None:
        """Takes all that the topic stores now (P1, D3)."""
        present = {self.learn(seen, now) for seen in stored}
        for record in self.records.values():
            if record not in present and not self.may_be_removed(record, now):
                raise self._findings.give_up("record-vanished", f"{record} is no longer stored")

    def may_be_removed(self, record: Record, now: float) -> bool:
        if self.is_compacted:
            return self._newest[record.key] is not record
        return now > record.message.sent + self._retention - SKEW_S

    def may_be_skipped(self, record: Record, now: float) -> bool:
        return self.may_be_removed(record, now) or record.may_have_expired(now)

    def restore(self, now: float) -> None:
        for message in self.messages.values():
            kept = [each for each in message.records if not self.may_be_removed(each, now)]
            message.is_remembered = bool(kept) and not kept[0].is_copy

    def is_certain(self) -> bool:
        """Whether no message may still arrive."""
        return all(it.records or it.outcome is not Outcome.UNKNOWN for it in self.messages.values())

    def end_for(self, key: str) -> int:
        partition = partition_of(key, self.counts[-1])
        return max((offset + 1 for at, offset in self.records if at == partition), default=0)

    def newest(self, key: str) -> Record | None:
        return self._newest.get(key)

    def check_stored(self, messages: list[Message], now: float, *facts: str) -> None:
        """For the messages of one step, after an audit (P1, P13, P16, E2)."""
        lost = [
            each.value
            for each in messages
            if each.outcome is Outcome.STORED
            and not each.records
            and (self.is_compacted or now < each.sent + self._retention - SKEW_S)
        ]
        if lost:
            self._findings.add("message-lost", f"{' '.join(lost)} not stored", *facts)
        for message in messages:
            if message.value in lost:
                message.outcome = Outcome.UNKNOWN

        records = [each.records[0] for each in messages if each.records]
        for record in records:
            if any(place != record.seen.place for place in record.message.receipts):
                self._findings.add("wrong-receipt", f"{record} got {record.message.receipts}")
        for earlier, later in combinations(records, 2):
            if later.precedes(earlier):
                self._findings.add("stored-out-of-order", f"{later} is before {earlier}", *facts)

    def check_atomic(self, messages: list[Message]) -> None:
        """P19."""
        places = [each.records[0].seen.place for each in messages if each.records]
        is_consecutive = all((at, offset + 1) == then for (at, offset), then in pairwise(places))
        if places and not (len(places) == len(messages) and is_consecutive):
            self._findings.add("batch-split", f"{messages[0].step} is stored at {places}")

    def check_subscription(self, got: list[tuple[Record, Seen]], began: float) -> None:
        """C2 and P22."""
        for record, seen in got:
            if seen.value and record.has_expired(began):
                self._findings.add("expired-record", f"a subscription returned {record}")

        for (first, _), (then, _) in combinations(got, 2):
            if first is then or then.precedes(first):
                text = f"a subscription returned {first} before {then}"
                self._findings.add("subscription-out-of-order", text)
                return

    def check_table(self, rows: list[Seen], began: float, now: float) -> None:
        """C14."""
        table = {seen.key: self.learn(seen, now) for seen in rows}
        for key, newest in self._newest.items():
            if key in table and (table[key] is not newest or newest.has_expired(began)):
                self._findings.add("wrong-table", f"it has {table[key]}; the newest is {newest}")
            if key not in table and not newest.may_have_expired(now):
                self._findings.add("wrong-table", f"it lacks {newest}")

    def check_letters(self, letters: list[Seen]) -> None:
        """A dead letter is of a rejected record, and names its first publisher (G6, P21)."""
        for letter in letters:
            message = self.messages.get(letter.value)
            copies = sum(other.value == letter.value for other in letters)
            if message is None or copies > message.rejections:
                self._findings.add("invented-letter", f"nobody has rejected {letter}")
                continue

            named = letter.headers.get("quorate-original-publisher", "")
            if named != message.records[0].seen.publisher:
                text = f"the letter {letter} names `{named}` instead of `{message.publisher}`"
                self._findings.add("wrong-publisher-of-letter", text)
