//! `dwell man`: writes a manual page for each command.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::{Args, Command};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};

use crate::arguments::local_directory;

/// Options for `dwell man`.
#[derive(Debug, Args)]
pub struct ManArguments {
    /// Directory for the pages, which is created if necessary
    #[arg(value_name = "DIRECTORY", value_parser = local_directory())]
    directory: PathBuf,
}

/// Writes the pages for `command_line`, which must have been built.
pub fn run(arguments: &ManArguments, command_line: &Command) -> anyhow::Result<()> {
    let directory = &arguments.directory;
    std::fs::create_dir_all(directory)
        .and_then(|()| write_pages(command_line, directory))
        .with_context(|| format!("cannot write manual pages to {}", directory.display()))
}

fn write_pages(command: &Command, directory: &Path) -> io::Result<()> {
    let mut command = command.clone().mut_subcommands(|it| if it.get_name() == "help" { it.hide(true) } else { it });
    let man = Man::new(command.clone()).source(concat!("Dwell ", env!("CARGO_PKG_VERSION"))).manual("Dwell Manual");
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    // clap_mangen's synopsis omits the values of options, so that they look like flags.
    let usage = command.render_usage().to_string();
    let usage = usage.trim_start_matches("Usage:").lines().map(str::trim);
    preformatted(Roff::new().control("SH", ["SYNOPSIS"]), usage).to_writer(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    if command.has_subcommands() {
        man.render_subcommands_section(&mut page)?;
    }
    if let Some(notes) = command.get_after_long_help() {
        note_sections(&notes.to_string()).to_writer(&mut page)?;
    }
    std::fs::write(directory.join(man.get_filename()), page)?;
    let mut children = command.get_subcommands().filter(|child| child.get_name() != "help");
    children.try_for_each(|child| write_pages(child, directory))
}

/// Converts the text that follows the options in `--help`. clap_mangen would fill it into one section.
fn note_sections(notes: &str) -> Roff {
    let mut roff = Roff::new();
    for paragraph in notes.split("\n\n") {
        let mut lines = paragraph.lines().peekable();
        match lines.next_if(|line| !line.starts_with(' ') && line.ends_with(':')) {
            Some(heading) => roff.control("SH", [heading.trim_end_matches(':').to_uppercase().as_str()]),
            None => roff.control("PP", []),
        };
        if lines.peek().is_some_and(|line| line.starts_with(' ')) {
            preformatted(&mut roff, lines.map(|line| line.strip_prefix("  ").unwrap_or(line)));
        } else {
            for line in lines {
                roff.text([roman(line)]);
            }
        }
    }
    roff
}

/// Appends lines that must not be wrapped or hyphenated, because readers copy them.
fn preformatted<'roff, 'text>(roff: &'roff mut Roff, lines: impl Iterator<Item = &'text str>) -> &'roff mut Roff {
    roff.control("nf", []);
    for line in lines {
        roff.text([roman(line)]);
    }
    roff.control("fi", [])
}
