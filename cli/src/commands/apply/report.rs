//! Prints the differences between a file and a cluster, as text or as JSON.

use quorate::admin::AccessRule;
use quorate_json::RuleView;
use serde::Serialize;

use crate::commands::acl::RuleLine;
use crate::commands::apply::change::DefinitionChange;
use crate::commands::apply::definition::readable;
use crate::commands::apply::plan::ApplyPlan;
use crate::failure::Failure;
use crate::output::{Output, attempts};

#[derive(Serialize)]
struct ApplyOutput<'a> {
    changes: Vec<ChangeOutput<'a>>,
    added_rules: Vec<RuleView<'a>>,
    removed_rules: Vec<RuleView<'a>>,
    unchanged: usize,
    planned: usize,
    applied: usize,
}

#[derive(Serialize)]
struct ChangeOutput<'a> {
    action: &'static str,
    kind: &'static str,
    name: &'a str,
    settings: Vec<SettingOutput>,
    effects: &'a [String],
}

#[derive(Serialize)]
struct SettingOutput {
    name: &'static str,
    from: Option<toml::Value>,
    to: toml::Value,
}

impl<'a> From<&'a DefinitionChange> for ChangeOutput<'a> {
    fn from(change: &'a DefinitionChange) -> Self {
        let before = change.before.as_ref();
        let settings = change.wanted.ordered().map(|(name, value)| SettingOutput {
            name,
            from: before
                .and_then(|before| before.get(name))
                .map(|old| readable(change.wanted.kind, name, old)),
            to: readable(change.wanted.kind, name, value),
        });
        Self {
            action: if before.is_some() { "change" } else { "create" },
            kind: change.wanted.kind.table(),
            name: &change.wanted.name,
            settings: settings.collect(),
            effects: &change.effects,
        }
    }
}

fn removed_rules(plan: &ApplyPlan) -> impl Iterator<Item = &AccessRule> {
    plan.rules.iter().flat_map(|rules| &rules.removed)
}

pub(super) fn print_text(plan: &ApplyPlan, output: &Output) -> Result<(), Failure> {
    for change in plan.changes.iter().map(ChangeOutput::from) {
        output.line(format_args!(
            "{} {} {}",
            change.action, change.kind, change.name
        ))?;
        for SettingOutput { name, from, to } in change.settings {
            let shown = |value: toml::Value| attempts::shown(name, &value.to_string()).to_owned();
            let to = shown(to);
            match from.map(shown) {
                Some(from) => output.line(format_args!("  {name}: {from} -> {to}"))?,
                None => output.line(format_args!("  {name}: {to}"))?,
            }
        }
        for effect in change.effects {
            output.line(format_args!("  ! {effect}"))?;
        }
    }
    for rule in removed_rules(plan) {
        output.line(format_args!("remove {}", RuleLine(rule)))?;
    }
    for rule in &plan.added_rules {
        output.line(format_args!("add {}", RuleLine(rule)))?;
    }
    output.flush()
}

pub(super) fn print_json(plan: &ApplyPlan, applied: usize, output: &Output) -> Result<(), Failure> {
    output.object(&ApplyOutput {
        changes: plan.changes.iter().map(ChangeOutput::from).collect(),
        added_rules: plan.added_rules.iter().map(RuleView::from).collect(),
        removed_rules: removed_rules(plan).map(RuleView::from).collect(),
        unchanged: plan.unchanged,
        planned: plan.change_count(),
        applied,
    })
}
