//! Options whose values are those of an enum of the API.

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use dwell_proto::enums::ApiEnum;

/// Returns a parser for the values of `E`. Their comments in the proto are the help.
pub fn one_of<E: ApiEnum>() -> impl TypedValueParser<Value = E> {
    PossibleValuesParser::new(choices(|_: E| true))
        .map(|name| E::from_public_name(&name.replace('-', "_")).unwrap_or_default())
}

/// Returns the values of `E` that pass `filter`, with their help.
pub fn choices<E: ApiEnum>(filter: fn(E) -> bool) -> Vec<PossibleValue> {
    let values = E::VALUES.iter().filter(|choice| filter(choice.value));
    values.map(|choice| PossibleValue::new(choice.dashed).help(help(choice.doc))).collect()
}

/// Returns the name that `value` has on the command line, or `None` if it is unspecified.
pub fn choice_name<E: ApiEnum>(value: E) -> Option<&'static str> {
    E::VALUES.iter().find(|it| it.value == value).map(|it| it.dashed)
}

/// Joins the lines of a comment, and drops its references to other parts of the proto.
fn help(comment: &str) -> String {
    comment.replace('\n', " ").split(" See `").next().unwrap_or_default().trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command};
    use dwell_client::ConflictAction;

    use super::*;

    #[test]
    fn values_are_written_with_dashes() {
        let command = || Command::new("dwell").arg(Arg::new("action").value_parser(one_of::<ConflictAction>()));
        let matches = command().try_get_matches_from(["dwell", "replace-body"]).unwrap();
        assert_eq!(matches.get_one("action"), Some(&ConflictAction::ReplaceBody));
        assert!(command().try_get_matches_from(["dwell", "unspecified"]).is_err());
        assert!(!command().render_long_help().to_string().contains("CONFLICT_ACTION"));
    }
}
