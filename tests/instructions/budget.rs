//! The budgets in `tests/instructions/budgets.toml`.

use std::path::PathBuf;

use toml::Table;

use crate::Outcome;
use crate::paths::Path;

/// How much a count may exceed its budget. Counts vary a little with compilers and CPUs.
const TOLERANCE_PERCENT: f64 = 5.0;

const HEAD: &str = "\
# Instructions per unit of each hot path; at most 5 % more are allowed. Checked by
#   cargo test --config tests/simulation/optimised.toml --workspace --bench instructions
# and updated by `cargo xtask generate budgets`. A commit that raises a budget must say why.
";

/// The budgets by name.
pub(crate) struct Budgets(Table);

fn file() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("instructions/budgets.toml")
}

impl Budgets {
    pub(crate) fn load() -> Outcome<Self> {
        Ok(Self(std::fs::read_to_string(file())?.parse()?))
    }

    fn of(&self, path: &Path) -> Option<f64> {
        let budget = self.0.get(path.name)?.as_integer()?;
        u32::try_from(budget).ok().map(f64::from)
    }

    /// The count and the budget of a path as text.
    pub(crate) fn line(&self, path: &Path, count: f64) -> String {
        let name = path.name;
        let unit = path.unit;
        let budget = self.of(path).map_or_else(
            || "no budget".to_owned(),
            |budget| format!("budget {budget:.0}, {:+.1} %", change(budget, count)),
        );
        format!("{name:10} {count:>8.0} instructions for {unit} ({budget})")
    }

    /// An error text if a count exceeds its budget.
    pub(crate) fn violation(&self, path: &Path, count: f64) -> Option<String> {
        let name = path.name;
        let unit = path.unit;
        let Some(budget) = self.of(path) else {
            return Some(format!(
                "{name} has no budget in {}: run cargo xtask generate budgets",
                file().display()
            ));
        };
        let change = change(budget, count);
        (change > TOLERANCE_PERCENT).then(|| {
            format!(
                "{name} takes {count:.0} instructions for {unit}, {change:.1} % more than its budget of {budget:.0}.\n\
                 Reduce the instructions, or raise the budget if the additional work is justified: \
                 run cargo xtask generate budgets and give the reason in the commit."
            )
        })
    }
}

fn change(budget: f64, count: f64) -> f64 {
    (count / budget - 1.0) * 100.0
}

/// Writes the counts as the new budgets.
pub(crate) fn save(counted: &[(&Path, f64)]) -> Outcome<()> {
    let rows = counted
        .iter()
        .map(|(path, count)| format!("{} = {count:.0} # for {}\n", path.name, path.unit));
    let text: String = std::iter::once(HEAD.to_owned()).chain(rows).collect();
    std::fs::write(file(), text)?;
    println!("written to {}", file().display());
    Ok(())
}
