//! Compares the state machine with a simple model on random histories. The model searches the whole
//! log for each answer.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use quorate_protocol::{ErrorCode, Offset, Term, TopicSettings};
use quorate_storage::{Entry, EntryKind};

use crate::partition::Reply;
use crate::partition::tests::pair::{Answer, Batch, Pair, batch, receipt};

const REMEMBERED: usize = 16;
const IDS_MAX: usize = 12;
const WINDOW_MICROS: u64 = 1_000_000;

#[derive(Debug, Clone)]
enum Step {
    Next {
        producer: u64,
        count: u8,
        ids: Option<Vec<u128>>,
    },
    Resend {
        producer: u64,
        back: usize,
    },
    Gap {
        producer: u64,
    },
    Altered {
        producer: u64,
        back: usize,
    },
    Fence {
        producer: u64,
    },
    Commit(usize),
    LoseLeadership,
    Restart(usize),
    Wait(u64),
    /// The clock of the next leader may be behind.
    ClockBack(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let producer = 1u64..4;
    let ids = proptest::option::of(proptest::collection::vec(0u128..40, 4));
    prop_oneof![
        8 => (producer.clone(), 1u8..5, ids)
            .prop_map(|(producer, count, ids)| Step::Next { producer, count, ids }),
        5 => (producer.clone(), 0usize..24)
            .prop_map(|(producer, back)| Step::Resend { producer, back }),
        1 => producer.clone().prop_map(|producer| Step::Gap { producer }),
        1 => (producer.clone(), 0usize..20)
            .prop_map(|(producer, back)| Step::Altered { producer, back }),
        1 => producer.prop_map(|producer| Step::Fence { producer }),
        5 => (1usize..6).prop_map(Step::Commit),
        1 => Just(Step::LoseLeadership),
        1 => (0usize..80).prop_map(Step::Restart),
        2 => (1u64..800_000).prop_map(Step::Wait),
        1 => (1u64..800_000).prop_map(Step::ClockBack),
    ]
}

#[derive(Default)]
struct Model {
    epochs: BTreeMap<u64, u32>,
    sent: BTreeMap<u64, Vec<Batch>>,
}

/// A batch in the log, with the offset in its receipt.
struct Logged {
    batch: Batch,
    base_offset: u64,
    index: u64,
}

impl Model {
    fn of_producer(log: &[Logged], producer: u64) -> Vec<&Logged> {
        log.iter()
            .filter(|logged| logged.batch.producer == producer)
            .collect()
    }

    /// The answer to a batch whose sequence numbers are not the next ones; `None` if they are.
    fn check_sequence(&self, log: &[Logged], applied: u64, batch: &Batch) -> Option<Expected> {
        let of_producer = Self::of_producer(log, batch.producer);
        let Some(last) = of_producer.last() else {
            return (batch.base > 0).then_some(Expected::Code(ErrorCode::UNKNOWN_PRODUCER));
        };
        let epoch = last.batch.epoch;
        let next = last.batch.base + last.batch.values.len() as u64;
        if batch.epoch < epoch {
            return Some(Expected::Code(ErrorCode::PRODUCER_FENCED));
        }
        let next = if batch.epoch > epoch { 0 } else { next };
        if batch.base >= next {
            let gap = batch.base > next;
            return gap.then_some(Expected::Code(ErrorCode::OUT_OF_ORDER_SEQUENCE));
        }
        let same_epoch: Vec<_> = of_producer
            .into_iter()
            .filter(|admitted| admitted.batch.epoch == epoch)
            .collect();
        let flying = same_epoch
            .iter()
            .filter(|admitted| admitted.index > applied)
            .count();
        let known = &same_epoch[same_epoch.len().saturating_sub(REMEMBERED + flying)..];
        if let Some(first) = known
            .iter()
            .find(|admitted| admitted.batch.base == batch.base)
        {
            let same = first.batch.values == batch.values && first.batch.ids == batch.ids;
            return Some(if same {
                Expected::Duplicate(Some(first.base_offset), first.index > applied)
            } else {
                Expected::Code(ErrorCode::SEQUENCE_REUSED)
            });
        }
        let older = batch.base + batch.values.len() as u64 <= known[0].batch.base;
        Some(if older {
            Expected::Duplicate(None, false)
        } else {
            Expected::Code(ErrorCode::SEQUENCE_REUSED)
        })
    }
}

/// The message ids that are remembered at `now`, with offset and log index.
fn window(log: &[Entry], applied: usize, now: u64) -> BTreeMap<u128, (u64, u64)> {
    let mut kept: Vec<(u128, u64, u64, u64)> = Vec::new();
    for (position, entry) in log.iter().enumerate() {
        let time = entry.batch.append_time().micros();
        if position < applied {
            kept.retain(|(_, _, appended, _)| time - appended <= WINDOW_MICROS);
        }
        if entry.kind == EntryKind::Data && entry.batch.attributes().has_ids {
            let base = entry.batch.base_offset().get();
            for (offset, id) in (base..).zip(entry.batch.message_ids()) {
                kept.push((id.get(), offset, time, entry.index.get()));
            }
        }
        if position < applied && kept.len() > IDS_MAX {
            kept.drain(..kept.len() - IDS_MAX);
        }
    }
    kept.retain(|(_, _, appended, _)| now.saturating_sub(*appended) <= WINDOW_MICROS);
    kept.into_iter()
        .map(|(id, offset, _, index)| (id, (offset, index)))
        .collect()
}

/// The term of the record at an offset.
fn term_at(log: &[Entry], offset: u64) -> Option<Term> {
    let holds = |entry: &&Entry| {
        let batch = &entry.batch;
        let offsets = batch.base_offset().get()..batch.next_offset().get();
        entry.kind == EntryKind::Data && offsets.contains(&offset)
    };
    log.iter().find(holds).map(|entry| entry.batch.term())
}

/// Checks that every record of a receipt has the term in the receipt.
fn check_receipt(log: &[Entry], answer: &Answer) {
    let (Answer::Now(Reply::Published(receipt)) | Answer::AtCommit(_, Reply::Published(receipt))) =
        answer
    else {
        return;
    };
    let Some(base) = receipt.base_offset.map(Offset::get) else {
        return;
    };
    for offset in base..base + u64::from(receipt.count) {
        assert_eq!(Some(receipt.term), term_at(log, offset), "{receipt:?}");
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Expected {
    Code(ErrorCode),
    Duplicate(Option<u64>, bool),
    Partial(Vec<(u32, Offset)>, bool),
    Fresh,
}

fn expected_for_ids(pair: &Pair, batch: &Batch) -> Expected {
    let Some(ids) = &batch.ids else {
        return Expected::Fresh;
    };
    let now = pair.slot().append_time.micros();
    let kept = window(&pair.log, pair.applied, now);
    let mut new = BTreeSet::new();
    if !ids.iter().all(|id| kept.contains_key(id) || new.insert(id)) {
        return Expected::Code(ErrorCode::INVALID_ARGUMENT);
    }
    let known: Vec<_> = (0u32..)
        .zip(ids)
        .filter_map(|(at, id)| kept.get(id).map(|(offset, index)| (at, *offset, *index)))
        .collect();
    let Some((_, first, _)) = known.first().copied() else {
        return Expected::Fresh;
    };
    let contiguous = known
        .iter()
        .all(|(at, offset, _)| first + u64::from(*at) == *offset);
    let term = |offset| term_at(&pair.log, offset);
    let of_one_term = known.iter().all(|(_, at, _)| term(*at) == term(first));
    if known.len() == ids.len() && contiguous && of_one_term {
        return Expected::Duplicate(Some(first), true);
    }
    let flying = known
        .iter()
        .any(|(_, _, index)| *index > pair.applied as u64);
    let known = known
        .into_iter()
        .map(|(at, offset, _)| (at, Offset::new(offset)));
    Expected::Partial(known.collect(), flying)
}

fn as_expected(answer: Answer) -> Expected {
    let (reply, waits) = match answer {
        Answer::Now(reply) => (reply, false),
        Answer::AtCommit(_, reply) => (reply, true),
    };
    match reply {
        Reply::Published(receipt) if receipt.duplicate => {
            Expected::Duplicate(receipt.base_offset.map(Offset::get), waits)
        }
        Reply::Published(_) => Expected::Fresh,
        Reply::Refused(refusal) if refusal.code == ErrorCode::PARTIAL_DUPLICATE => {
            Expected::Partial(refusal.duplicates, waits)
        }
        Reply::Refused(refusal) => Expected::Code(refusal.code),
        Reply::Noted => panic!("not an answer to a batch"),
    }
}

fn next_batch(model: &Model, log: &[Logged], producer: u64) -> (u32, u64) {
    let epoch = model.epochs.get(&producer).copied().unwrap_or(0);
    let last = Model::of_producer(log, producer)
        .into_iter()
        .rfind(|admitted| admitted.batch.epoch == epoch);
    let next = last.map_or(0, |admitted| {
        admitted.batch.base + admitted.batch.values.len() as u64
    });
    (epoch, next)
}

/// The batch that a step sends, if it sends one.
fn sent_by(step: &Step, model: &Model, log: &[Logged], salt: u8) -> Option<Batch> {
    match step {
        Step::Next {
            producer,
            count,
            ids,
        } => {
            let (epoch, base) = next_batch(model, log, *producer);
            let ids = ids.as_ref().map(|ids| ids[..usize::from(*count)].to_vec());
            let values = vec![salt; usize::from(*count)];
            Some(Batch {
                producer: *producer,
                epoch,
                base,
                values,
                ids,
            })
        }
        Step::Resend { producer, back } => {
            let sent = model.sent.get(producer)?;
            sent.iter().rev().nth(*back).cloned()
        }
        Step::Altered { producer, back } => {
            let mut batch = model.sent.get(producer)?.iter().rev().nth(*back)?.clone();
            batch.values.iter_mut().for_each(|value| *value ^= 0x80);
            Some(batch)
        }
        Step::Gap { producer } => {
            let (epoch, next) = next_batch(model, log, *producer);
            Some(batch(*producer, epoch, next + 1, 1))
        }
        _ => None,
    }
}

fn run(steps: Vec<Step>) {
    let ids_max = u32::try_from(IDS_MAX).unwrap();
    let mut pair = Pair::new(TopicSettings {
        dedup_ids_max: ids_max,
        dedup_window_ms: WINDOW_MICROS / 1_000,
        ..Default::default()
    });
    let mut model = Model::default();
    let mut log = Vec::<Logged>::new();
    for (number, step) in steps.into_iter().enumerate() {
        let salt = u8::try_from(number % 0x80).unwrap();
        if let Some(batch) = sent_by(&step, &model, &log, salt) {
            let by_sequence = model.check_sequence(&log, pair.applied as u64, &batch);
            let expected = by_sequence.unwrap_or_else(|| expected_for_ids(&pair, &batch));
            let before = pair.log.len();
            let answer = pair.publish(&batch);
            assert_eq!(
                as_expected(answer.clone()),
                expected,
                "{step:?} sent {batch:?}"
            );
            check_receipt(&pair.log, &answer);
            if pair.log.len() > before {
                let base_offset = receipt(&answer).base_offset.unwrap().get();
                let index = pair.log.len() as u64;
                log.push(Logged {
                    batch: batch.clone(),
                    base_offset,
                    index,
                });
                model.sent.entry(batch.producer).or_default().push(batch);
            }
            continue;
        }
        match step {
            Step::Fence { producer } => *model.epochs.entry(producer).or_default() += 1,
            Step::Commit(entries) => pair.commit(entries),
            Step::LoseLeadership => pair.lose_leadership(),
            Step::Restart(at) => pair.restart(at),
            Step::Wait(micros) => pair.micros += micros,
            Step::ClockBack(micros) => pair.micros = pair.micros.saturating_sub(micros),
            _ => {}
        }
        log.retain(|logged| logged.index <= pair.log.len() as u64);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn answers_match_the_model_on_random_histories(
        steps in proptest::collection::vec(step(), 1..160)
    ) {
        run(steps);
    }
}
