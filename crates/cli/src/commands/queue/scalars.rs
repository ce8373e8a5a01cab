//! The flags of scalar queue settings, derived from the lists in [`dwell_proto::settings`].

use std::time::{Duration, SystemTime as Timestamp, UNIX_EPOCH};

use anyhow::{Context as _, bail};
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, value_parser};
use dwell_client::QueueSettings;

use crate::arguments::{SetIfSome as _, Time, one_of, parse_bytes};
use crate::time::parse_duration;

/// The scalar settings that the command line specifies.
#[derive(Debug, Default)]
pub struct ScalarArguments(pub QueueSettings);

/// The type of a setting's value.
trait Scalar {
    /// Adds the parser and the placeholder for this type to a flag.
    fn configure(flag: Arg) -> Arg;
}

macro_rules! scalar {
    ($type:ty, |$flag:ident| $configured:expr) => {
        impl Scalar for $type {
            fn configure($flag: Arg) -> Arg {
                $configured
            }
        }
    };
}

scalar!(Duration, |flag| flag.value_name("DURATION").value_parser(parse_duration));
scalar!(Timestamp, |flag| flag.value_name("TIME").value_parser(parse_instant));
scalar!(String, |flag| flag.value_name("TEXT"));
scalar!(i32, |flag| flag.value_name("NUMBER").value_parser(value_parser!(i32)));
scalar!(i64, |flag| flag.value_name("NUMBER").value_parser(value_parser!(i64)));
scalar!(u32, |flag| flag.value_name("NUMBER").value_parser(value_parser!(u32)));
scalar!(u64, |flag| if flag.get_id().as_str().ends_with("bytes_max") {
    flag.value_name("SIZE").value_parser(parse_bytes)
} else {
    flag.value_name("NUMBER").value_parser(value_parser!(u64))
});
scalar!(bool, |flag| {
    let flag = flag.value_name("true|false").value_parser(value_parser!(bool)).hide_possible_values(true);
    flag.num_args(0..=1).default_missing_value("true").require_equals(true)
});

macro_rules! enums {
    ($($_doc:tt $name:ident;)*) => {
        $(scalar!(dwell_proto::v1::$name, |flag| flag.value_name("CHOICE").value_parser(one_of::<Self>()));)*
    };
}
dwell_proto::settings_enums!(enums);

macro_rules! flags {
    ($($doc:tt $flag:tt $name:ident = $_field:ident: $type:ty;)*) => {
        const FLAGS: &[&str] = &[$($flag),*];

        fn flags() -> Vec<Arg> {
            vec![$(<$type>::configure(Arg::new(stringify!($name)).long($flag).help(help($doc)))),*]
        }

        fn apply(settings: QueueSettings, matches: &ArgMatches) -> QueueSettings {
            settings$(.set_if_some(matches.get_one::<$type>(stringify!($name)).cloned(), QueueSettings::$name))*
        }
    };
}
dwell_proto::settings_scalars!(flags);

/// Parses a time that means the same on every machine, as a declaration must.
fn parse_instant(text: &str) -> anyhow::Result<Timestamp> {
    let Time::Instant(at_ms) = text.parse::<Time>()? else {
        bail!("add a UTC offset or a time zone, as in 2027-01-11T09:00+01:00");
    };
    Ok(UNIX_EPOCH + Duration::from_millis(u64::try_from(at_ms).context("the time must not be before 1970")?))
}

/// Converts the first paragraph of a protobuf comment to the style of the other help texts.
fn help(comment: &str) -> String {
    if let Some(rest) = comment.strip_prefix("Immutable. ") {
        return help(rest) + " [cannot be changed later]";
    }
    let summary = comment.split("\n\n").next().unwrap_or_default().trim_end_matches('.');
    let mut text = summary.trim_start_matches("The ").trim_start_matches("If true, ").replace('\n', " ");
    if let Some(initial) = text.get_mut(..1) {
        initial.make_ascii_uppercase();
    }
    FLAGS.iter().fold(text, |text, flag| text.replace(&format!("`{}`", flag.replace('-', "_")), &format!("--{flag}")))
}

impl Args for ScalarArguments {
    fn augment_args(command: Command) -> Command {
        command.args(flags())
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ScalarArguments {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(apply(QueueSettings::default(), matches)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0 = apply(self.0.clone(), matches);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_is_the_first_paragraph_and_names_flags() {
        assert_eq!(help("If true, it limits\n`bytes_max`.\n\nDetails."), "It limits --bytes-max");
        for flag in flags() {
            assert!((10..200).contains(&flag.get_help().unwrap().to_string().len()), "{}", flag.get_id());
        }
    }
}
