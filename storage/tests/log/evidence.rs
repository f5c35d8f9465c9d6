//! Damage above the durable mark is reported if anything else shows that those entries were
//! durable. No start destroys that proof, and nothing that a crash leaves is taken for one.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use proptest::prelude::*;
use quorate_protocol::Term;
use quorate_storage::{
    Crash, Entry, HardState, Journal, JournalWrite, OpenError, OpenedLog, SimulatedStorage,
    StateLog, Storage, WriteError, create_log, mark_unflushed,
};

use crate::fixture::*;
use crate::salvage::salvaged;
use crate::twice::crash_twice;

const SEGMENT: u64 = 8_000;
const STATES: &str = "state/partitions";
const JOURNAL: &str = "state/partitions-journal";

/// The files of a broker with one replica.
struct Broker {
    journal: Journal,
    states: RefCell<StateLog>,
    log: Result<OpenedLog, OpenError>,
    term: u64,
    /// The journal has got entries of the log since the last rotation.
    in_journal: bool,
}

impl Broker {
    fn create(storage: &Arc<dyn Storage>) -> Self {
        create_log(storage, &dir(), IDENTITY, &initial_checkpoint()).unwrap();
        let mut broker = Self::start(storage).unwrap();
        broker.begin_term().unwrap();
        broker.rotate(true).unwrap();
        broker
    }

    fn start(storage: &Arc<dyn Storage>) -> Result<Self, Box<dyn std::error::Error>> {
        let (states, saved) = StateLog::open(storage, &PathBuf::from(STATES).into())?;
        let record = saved.get(&Journal::RECORD).copied();
        let journal = Journal::open(storage, Path::new(JOURNAL), record, 77)?;
        let saved = saved.get(&IDENTITY.replica).copied();
        Ok(Self {
            log: journal.open_log(&dir(), IDENTITY, config(SEGMENT), saved, None),
            journal,
            states: RefCell::new(states),
            term: saved.map_or(0, |saved| saved.term.get()),
            in_journal: false,
        })
    }

    fn log(&mut self) -> &mut OpenedLog {
        self.log.as_mut().unwrap()
    }

    fn is_damaged(&self) -> bool {
        matches!(self.log, Err(OpenError::Damaged { .. }))
    }

    fn begin_term(&mut self) -> Result<(), WriteError> {
        self.term += 1;
        let hard = HardState {
            term: Term::new(self.term),
            vote: IDENTITY.replica,
            commit: index(0),
        };
        (self.states.borrow_mut()).write(&[(IDENTITY.replica, hard)], true)
    }

    /// The entry that follows these in the current term.
    fn next(&self, log: &[Entry]) -> Entry {
        let place = log.last().map_or_else(Place::start, Place::after);
        let term = self.term;
        Place { term, ..place }.data(1, 300)
    }

    /// Appends the next entry, through the journal if it is `shared` and can. Returns whether the
    /// journal has it.
    fn append(&mut self, acked: &mut Vec<Entry>, shared: bool) -> Result<bool, WriteError> {
        let entry = [self.next(acked)];
        let mut write = JournalWrite::default();
        let staged = shared && Journal::stage(&mut write, &mut self.log().writer, &entry);
        self.in_journal |= staged;
        let journaled = staged && self.journal.append(write)?.is_some();
        if !journaled {
            let unwritten = if staged { &[][..] } else { &entry };
            self.log().writer.write(unwritten, true)?;
        }
        acked.extend(entry);
        Ok(journaled)
    }

    fn rotate(&mut self, begin: bool) -> Result<(), WriteError> {
        let save = |record| (self.states.borrow_mut()).write(&[(Journal::RECORD, record)], true);
        let in_journal = std::mem::take(&mut self.in_journal);
        let log = self.log.as_mut().ok().filter(|_| in_journal);
        let flush = || log.map_or(Ok(()), |log| log.writer.write(&[], true));
        self.journal.rotate(begin, &save, flush)
    }
}

/// The segment files with their bytes.
fn segments(memory: &Arc<SimulatedStorage>) -> Vec<(PathBuf, Vec<u8>)> {
    let names = names(&(memory.clone() as _)).into_iter();
    let paths = names
        .filter(|name| name.ends_with(".seg"))
        .map(|name| dir().join(name));
    paths
        .map(|path| (path.clone(), memory.contents(&path).unwrap()))
        .collect()
}

/// Flips a bit of an entry in a file; false if the file does not have the entry.
fn damage(memory: &SimulatedStorage, path: &Path, entry: &Entry) -> bool {
    let (mut bytes, batch) = (memory.contents(path).unwrap(), entry.batch.bytes());
    let found = bytes.windows(batch.len()).position(|at| at == &batch[..]);
    let Some(at) = found else { return false };
    bytes[at + batch.len() - 1] ^= 1;
    memory.plant(path, &bytes);
    true
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Append {
        shared: bool,
    },
    Rotate {
        begin: bool,
    },
    Restart(Crash),
    /// A new leader replaces so many entries by one of its own term, or of an earlier one.
    Replace {
        count: usize,
        earlier: bool,
    },
}

fn crash() -> impl Strategy<Value = Crash> {
    prop_oneof![
        Just(Crash::Process),
        Just(Crash::Synced),
        any::<u64>().prop_map(Crash::Seeded),
    ]
}

/// Steps that write no entry.
fn upkeep() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => any::<bool>().prop_map(|begin| Step::Rotate { begin }),
        1 => crash().prop_map(Step::Restart),
    ]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        8 => prop::bool::weighted(0.75).prop_map(|shared| Step::Append { shared }),
        2 => upkeep(),
        1 => (1..6_usize, any::<bool>())
            .prop_map(|(count, earlier)| Step::Replace { count, earlier }),
    ];
    prop::collection::vec(step, 0..30)
}

/// A broker, and the entries that it has acknowledged.
struct History {
    memory: Arc<SimulatedStorage>,
    storage: Arc<dyn Storage>,
    broker: Broker,
    acked: Vec<Entry>,
}

impl History {
    fn new() -> Self {
        let (memory, storage) = memory();
        Self {
            broker: Broker::create(&storage),
            memory,
            storage,
            acked: Vec::new(),
        }
    }

    fn append(&mut self, shared: bool) -> bool {
        self.broker.append(&mut self.acked, shared).unwrap()
    }

    fn restart(&mut self, crash: Crash) {
        self.memory.crash(crash);
        self.broker = Broker::start(&self.storage).unwrap();
    }

    fn run(&mut self, step: Step) -> Result<(), WriteError> {
        match step {
            Step::Append { shared } => self.broker.append(&mut self.acked, shared).map(drop),
            Step::Rotate { begin } => self.broker.rotate(begin),
            Step::Restart(crash) => {
                self.restart(crash);
                let found = all_entries(&self.broker.log().reader);
                assert!(same(&found[..self.acked.len()], &self.acked));
                self.acked = found;
                self.broker.begin_term()
            }
            Step::Replace { count, earlier } => {
                self.broker.begin_term()?;
                self.acked.truncate(self.acked.len().saturating_sub(count));
                let mut place = self.acked.last().map_or_else(Place::start, Place::after);
                place.term = if earlier {
                    place.term
                } else {
                    self.broker.term
                };
                // Its length makes it differ from every entry that this index had.
                let entry = [place.data(1, 300 + self.broker.term as usize)];
                self.broker.log().writer.write(&entry, true)?;
                self.acked.extend(entry);
                Ok(())
            }
        }
    }

    /// Every start reports the damage and changes no segment, also after the journal was rotated.
    fn assert_stays_damaged(&mut self) {
        let before = segments(&self.memory);
        for begin in [false, true, false] {
            self.restart(Crash::Synced);
            assert!(
                self.broker.is_damaged(),
                "{:?}",
                self.broker.log.as_ref().err()
            );
            assert!(segments(&self.memory) == before);
            self.broker.rotate(begin).unwrap();
        }
    }
}

proptest! {
    /// The last write goes through the journal, because the loss of a last flush of the log itself
    /// cannot be noticed.
    #[test]
    fn damage_of_any_acknowledged_entry_is_repaired_or_reported(
        steps in steps(),
        after in prop::collection::vec(upkeep(), 0..3),
        crash in crash(),
        victim in any::<prop::sample::Index>(),
    ) {
        let mut history = History::new();
        steps.iter().for_each(|step| history.run(*step).unwrap());
        while !history.append(true) {
            history.broker.rotate(true).unwrap();
        }
        after.iter().for_each(|step| history.run(*step).unwrap());
        let base = history.broker.log().reader.segments().pop().unwrap();
        let base = base.base_index.get();
        history.memory.crash(crash);
        let victim = victim.get(&history.acked[base as usize - 2..]).clone();
        damage(&history.memory, &segment(base), &victim);
        let before = segments(&history.memory);
        history.restart(Crash::Synced);
        match &history.broker.log {
            Ok(log) => assert!(same(&all_entries(&log.reader), &history.acked)),
            Err(_) => {
                assert!(segments(&history.memory) == before);
                history.assert_stays_damaged();
            }
        }
    }

    #[test]
    fn no_crash_is_reported_as_damage(
        lives in prop::collection::vec((steps(), 0..150_u64, crash()), 1..3),
    ) {
        let mut history = History::new();
        for (mut steps, stop, crash) in lives {
            steps.retain(|step| !matches!(step, Step::Restart(_)));
            history.memory.stop_after(stop);
            let _ = steps.iter().try_for_each(|step| history.run(*step));
            history.run(Step::Restart(crash)).unwrap();
        }
    }
}

/// The journal has the entries 5 and 6, and the log is cut after entry 2 or 3.
#[test]
fn crash_in_a_truncation_below_copies_is_no_damage() {
    for stop in 0.. {
        let mut whole = false;
        for crash in [Crash::Synced, Crash::Seeded(stop), Crash::Seeded(!stop)] {
            for (count, earlier) in [(4, true), (3, false)] {
                let mut history = History::new();
                for shared in [false, false, false, true, true] {
                    history.append(shared);
                }
                history.memory.stop_after(stop);
                whole = history.run(Step::Replace { count, earlier }).is_ok();
                history.run(Step::Restart(crash)).unwrap();
            }
        }
        if whole {
            return;
        }
    }
}

/// An entry with a flush of its own is damaged, and three follow through the journal.
fn damaged_before_copies(first_of_segment: bool) -> (History, Entry) {
    let mut history = History::new();
    history.append(true);
    while first_of_segment && history.append(true) {}
    if !first_of_segment {
        history.append(false);
    }
    let victim = history.acked.last().unwrap().clone();
    assert!((0..3).all(|_| history.append(true)));
    history.memory.crash(Crash::Process);
    let newest = segments(&history.memory).pop().unwrap().0;
    assert!(damage(&history.memory, &newest, &victim));
    (history, victim)
}

#[test]
fn copies_beyond_damage_show_it_and_are_salvaged() {
    for first_of_segment in [false, true] {
        let (mut history, victim) = damaged_before_copies(first_of_segment);
        history.assert_stays_damaged();
        let (found, damage) = salvaged(&history.storage, &dir());
        history.acked.retain(|entry| entry.index != victim.index);
        assert!(same(&found, &history.acked));
        assert_eq!(damage.len(), 1, "{damage:?}");
    }
}

#[test]
fn intact_entry_between_damage_and_copies_is_salvaged() {
    let mut history = History::new();
    let own = entries(2, 300);
    history.broker.log().writer.write(&own, true).unwrap();
    history.acked = own;
    assert!(history.append(true));
    assert!(damage(&history.memory, &segment(2), &history.acked[0]));
    history.memory.crash(Crash::Process);
    let (found, damage) = salvaged(&history.storage, &dir());
    assert!(same(&found, &history.acked[1..]));
    assert!(damage[0].contains(".seg is damaged"), "{damage:?}");
}

#[test]
fn proof_in_the_journal_survives_two_crashes() {
    crash_twice(
        2,
        || (damaged_before_copies(false).0.memory, ()),
        |storage| Broker::start(storage).is_ok_and(|mut broker| broker.rotate(false).is_ok()),
        |storage, (), what| assert!(Broker::start(storage).unwrap().is_damaged(), "{what}"),
    );
}

/// A log whose entries are all above its durable mark.
fn unmarked_log(records: u32) -> (History, Entry) {
    let mut history = History::new();
    let entry = Place::start().data(records, 1);
    let written = std::slice::from_ref(&entry);
    history.broker.log().writer.write(written, true).unwrap();
    (history, entry)
}

#[test]
fn checkpoint_beyond_damage_leaves_the_segment_unchanged() {
    let (mut history, entry) = unmarked_log(1);
    let log = history.broker.log();
    let checkpoint = checkpoint_at(&log.reader, 2, 0);
    log.checkpoints.write(&checkpoint).unwrap();
    assert!(damage(&history.memory, &segment(2), &entry));
    history.assert_stays_damaged();
}

#[test]
fn table_of_ids_shows_damage_unless_flushes_are_deferred() {
    for deferred in [false, true] {
        let (mut history, entry) = unmarked_log(10);
        crate::ids::add(&history.broker.log().reader.ids(), 0..10);
        assert!(damage(&history.memory, &segment(2), &entry));
        if deferred {
            mark_unflushed(&history.storage, &dir()).unwrap();
            history.restart(Crash::Synced);
            assert!(history.broker.log().recovery.truncated.is_some());
        } else {
            history.assert_stays_damaged();
        }
    }
}

#[test]
fn successor_mark_shows_damage_before_a_missing_segment() {
    let mut history = History::new();
    while history.append(true) {}
    let newest = segments(&history.memory).pop().unwrap().0;
    history.storage.remove(&newest).unwrap();
    history.storage.sync_dir(&dir()).unwrap();
    assert!(damage(&history.memory, &segment(2), &history.acked[0]));
    history.assert_stays_damaged();
}

#[test]
fn removal_of_a_blank_segment_keeps_what_it_has_shown() {
    let (mut history, entry) = unmarked_log(1);
    let roll = Place::after(&entry).roll();
    history.broker.log().writer.write(&[roll], false).unwrap();
    history.restart(Crash::Synced);
    assert_eq!(history.broker.log().recovery.segments, 1);
    assert!(damage(&history.memory, &segment(2), &entry));
    history.assert_stays_damaged();
}

fn generation(number: u64) -> PathBuf {
    format!("{JOURNAL}/{number}/00000000000000000002.seg").into()
}

fn assert_no_start(history: &History, why: &str) {
    for _ in 0..2 {
        history.memory.crash(Crash::Synced);
        let refused = Broker::start(&history.storage).err().unwrap().to_string();
        assert!(refused.contains(why), "{refused}");
    }
}

/// The rotation has not flushed the log yet, so only the older generation has the entry.
#[test]
fn last_append_to_an_ended_generation_is_no_torn_write() {
    let mut history = History::new();
    assert!(history.append(true));
    let broker = &history.broker;
    let save = |record| (broker.states.borrow_mut()).write(&[(Journal::RECORD, record)], true);
    let stop = || {
        history.memory.stop_after(0);
        Ok(())
    };
    broker.journal.rotate(true, &save, stop).unwrap_err();
    history.memory.crash(Crash::Synced);
    assert!(damage(&history.memory, &generation(1), &history.acked[0]));
    assert_no_start(&history, "damaged");
}

/// The last block of the state log names the generation: the first one, or a later one.
#[test]
fn used_generation_shows_that_the_state_log_lost_its_end() {
    for number in [1, 2] {
        let mut history = History::new();
        if number == 2 {
            history.broker.rotate(false).unwrap();
            history.broker.rotate(true).unwrap();
        }
        assert!(history.append(true) && history.append(true));
        history.memory.crash(Crash::Synced);
        let mut bytes = history.memory.contents(Path::new(STATES)).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        history.memory.plant(Path::new(STATES), &bytes);
        assert_no_start(&history, "the state log has lost");
        assert!(history.storage.exists(&generation(number)).unwrap());
        assert!(same(&salvaged(&history.storage, &dir()).0, &history.acked));
    }
}
