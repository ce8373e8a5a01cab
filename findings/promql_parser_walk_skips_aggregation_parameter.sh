#!/usr/bin/env bash
# promql-parser 0.11.2: `walk_expr` does not visit the parameter of an aggregation. It still returns `Ok(true)`, which
# is documented to mean that every node was visited. A tool that lists a query's metrics therefore misses some of them.
#
# Output seen:
#   clamp_max(depth, scalar(workers)): ["depth", "workers"] Ok(true)
#   topk(scalar(workers), depth): ["depth"] Ok(true)
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
cargo init --quiet --name finding --vcs none
cargo add --quiet promql-parser@=0.11.2
cat >src/main.rs <<'RUST'
use promql_parser::parser::{Expr, parse};
use promql_parser::util::{ExprVisitor, walk_expr};

struct Metrics(Vec<String>);

impl ExprVisitor for Metrics {
    type Error = ();

    fn pre_visit(&mut self, expression: &Expr) -> Result<bool, ()> {
        if let Expr::VectorSelector(selector) = expression {
            self.0.extend(selector.name.clone());
        }
        Ok(true)
    }
}

fn main() {
    for query in ["clamp_max(depth, scalar(workers))", "topk(scalar(workers), depth)"] {
        let mut metrics = Metrics(Vec::new());
        let result = walk_expr(&mut metrics, &parse(query).expect("the query is valid"));
        println!("{query}: {:?} {result:?}", metrics.0);
    }
}
RUST
cargo run --quiet --target-dir target | tee output
diff output - <<'EXPECTED'
clamp_max(depth, scalar(workers)): ["depth", "workers"] Ok(true)
topk(scalar(workers), depth): ["depth"] Ok(true)
EXPECTED
