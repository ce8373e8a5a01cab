//! Extracts the metrics and labels that a PromQL expression uses.

use std::collections::BTreeSet;

use promql_parser::label::Matcher;
use promql_parser::parser::{Expr, MatrixSelector, parse};
use promql_parser::util::{ExprVisitor, walk_expr};

/// The metrics and labels used in a PromQL expression.
#[derive(Debug, Default)]
pub struct Uses {
    pub selectors: Vec<Selector>,
    /// The labels in `by`, `on` and similar clauses.
    pub grouping: BTreeSet<String>,
}

/// A metric name with its label matchers.
#[derive(Debug)]
pub struct Selector {
    pub name: String,
    pub matchers: Vec<Matcher>,
}

/// Parses a PromQL expression from a rule or a Grafana panel, and returns the metrics and labels that it uses.
pub fn uses(expression: &str) -> Result<Uses, String> {
    let mut uses = Uses::default();
    walk_expr(&mut uses, &parse(&expression.replace("$__rate_interval", "5m"))?)?;
    Ok(uses)
}

impl ExprVisitor for Uses {
    type Error = String;

    fn pre_visit(&mut self, expression: &Expr) -> Result<bool, String> {
        match expression {
            Expr::VectorSelector(vs) | Expr::MatrixSelector(MatrixSelector { vs, .. }) => {
                let name = vs.name.clone().ok_or_else(|| format!("`{vs}` names no metric"))?;
                self.selectors.push(Selector { name, matchers: vs.matchers.matchers.clone() });
            }
            Expr::Aggregate(aggregate) => {
                self.grouping.extend(aggregate.modifier.iter().flat_map(|it| it.labels().labels.clone()));
                // `walk_expr` does not visit the parameter of an aggregation.
                if let Some(parameter) = &aggregate.param {
                    walk_expr(self, parameter)?;
                }
            }
            Expr::Binary(binary) => {
                if let Some(modifier) = &binary.modifier {
                    let clauses = modifier.matching.iter().map(|it| it.labels()).chain(modifier.card.labels());
                    self.grouping.extend(clauses.flat_map(|it| it.labels.clone()));
                }
            }
            _ => {}
        }
        Ok(true)
    }
}

/// Returns the words in `text` that look like metric names.
pub fn names(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_' && it != ':').filter(|word| !word.is_empty())
}

#[test]
fn finds_all_metrics_and_grouping_labels() {
    let expression = r#"
        histogram_quantile(0.99, sum by (job, le) (rate(a_bucket{job="x, {y}", queue=~"$q"}[$__rate_interval]))) > 1e3
        and on (instance) max without (peer) (b offset 1m) * on () group_left (where) c:d:e unless topk(scalar(f), g)
    "#;
    let uses = uses(expression).unwrap();
    let names: Vec<&str> = uses.selectors.iter().map(|selector| selector.name.as_str()).collect();
    assert_eq!(names, ["a_bucket", "b", "c:d:e", "f", "g"]);
    let grouping: Vec<&str> = uses.grouping.iter().map(String::as_str).collect();
    assert_eq!(grouping, ["instance", "job", "le", "peer", "where"]);
}
