//! Runs benchmark cases in alternating order and formats the results as a table.

use anyhow::Context as _;

use crate::report::Summary;

/// The results of one measurement, as name-value pairs. Every measurement in a table must list the same names in the
/// same order.
pub type Measurements = Vec<(&'static str, f64)>;

/// Measures every case once per round and returns the results as a Markdown table. The order of the cases rotates
/// between rounds.
pub async fn compare<Case: Copy>(
    title: &str,
    cases: &[(&str, Case)],
    rounds: u32,
    measure: impl AsyncFn(Case) -> anyhow::Result<Measurements>,
) -> anyhow::Result<String> {
    Ok(render(title, &measure_rounds(title, cases, rounds, measure).await?))
}

/// Like [`compare`], but returns the label of each case with its results in each round.
pub async fn measure_rounds<'a, Case: Copy>(
    title: &str,
    cases: &[(&'a str, Case)],
    rounds: u32,
    measure: impl AsyncFn(Case) -> anyhow::Result<Measurements>,
) -> anyhow::Result<Vec<(&'a str, Vec<Measurements>)>> {
    let mut columns: Vec<_> = cases.iter().map(|(label, _)| (*label, Vec::new())).collect();
    for round in 0..rounds as usize {
        for position in (0..cases.len()).map(|turn| (turn + round) % cases.len()) {
            let (label, case) = cases[position];
            let figures = measure(case).await.with_context(|| format!("{label}, round {}", round + 1))?;
            eprintln!("{title}; {label}, round {}: {figures:.2?}", round + 1);
            columns[position].1.push(figures);
        }
    }
    Ok(columns)
}

/// Formats the results table. If there are exactly two benchmark cases, adds a column with the ratio of the second to
/// the first. The ratio is computed separately for each round.
pub fn render(title: &str, columns: &[(&str, Vec<Measurements>)]) -> String {
    let pair = if let [(_, first), (_, second)] = columns { Some((first, second)) } else { None };
    let labels = columns.iter().map(|(label, _)| *label).chain(pair.map(|_| "ratio"));
    let head: Vec<_> = [title].into_iter().chain(labels).collect();
    let mut table = format!("| {} |\n|{}\n", head.join(" | "), "---|".repeat(head.len()));
    let names = columns.first().and_then(|(_, rounds)| rounds.first());
    for (row, (name, _)) in names.into_iter().flatten().enumerate() {
        let values = columns.iter().map(|(_, rounds)| Summary::of(rounds.iter().map(|figures| figures[row].1)));
        let ratio = pair.map(|(first, second)| {
            let ratios = first.iter().zip(second).map(|(first, second)| second[row].1 / first[row].1);
            Summary::of(ratios.filter(|ratio| ratio.is_finite()))
        });
        let cells: Vec<_> = values.chain(ratio).map(|cell| cell.map(|it| it.to_string()).unwrap_or_default()).collect();
        table += &format!("| {name} | {} |\n", cells.join(" | "));
    }
    table
}

/// Returns the largest value, or 0 if there are no values. All values must be non-negative.
pub fn most(values: impl IntoIterator<Item = f64>) -> f64 {
    values.into_iter().fold(0.0, f64::max)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test]
    async fn cases_alternate_and_ratios_are_computed_per_round() {
        let order = RefCell::new(Vec::new());
        let measure = async |case: f64| {
            order.borrow_mut().push(case);
            let round = order.borrow().len().div_ceil(2);
            Ok(vec![("rate", case * round as f64)])
        };
        let table = compare("title", &[("one", 100.0), ("two", 200.0)], 2, measure).await.unwrap();
        assert_eq!(order.into_inner(), [100.0, 200.0, 200.0, 100.0]);
        let row = "| rate | 150 (100 to 200) | 300 (200 to 400) | 2.00 (2.00 to 2.00) |";
        assert_eq!(table, format!("| title | one | two | ratio |\n|---|---|---|---|\n{row}\n"));
    }
}
