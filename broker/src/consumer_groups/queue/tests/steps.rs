//! The random events of the model.

use proptest::prelude::*;

#[derive(Debug, Clone)]
pub(super) enum ModelStep {
    Start(usize),
    Kill(usize),
    Close(usize),
    Freeze(usize),
    Thaw(usize),
    /// Another broker leads; these members still reach the old leader for a while.
    Failover(Vec<usize>),
    /// Opens the records again that were parked.
    Redrive,
    Wait(u32),
}

pub(super) fn event() -> impl Strategy<Value = ModelStep> {
    let member = || 0_usize..4;
    prop_oneof![
        3 => member().prop_map(ModelStep::Start),
        1 => member().prop_map(ModelStep::Kill),
        1 => member().prop_map(ModelStep::Close),
        1 => member().prop_map(ModelStep::Freeze),
        2 => member().prop_map(ModelStep::Thaw),
        2 => proptest::collection::vec(member(), 0..3).prop_map(ModelStep::Failover),
        1 => Just(ModelStep::Redrive),
        8 => (1_u32..12).prop_map(ModelStep::Wait),
    ]
}
