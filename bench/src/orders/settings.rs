//! Server settings from the command line.

use clap::Args;

/// The settings that differ from the server's defaults.
#[derive(Debug, Clone, Args)]
pub struct Settings {
    /// Server setting for every node, such as `state_memory_bytes=12582912`. Can be repeated
    #[arg(long = "setting", value_name = "NAME=VALUE", value_parser = parse_variable)]
    variables: Vec<(String, String)>,
}

impl Settings {
    /// Returns the settings as environment variables.
    pub fn environment(&self) -> impl Iterator<Item = (&str, String)> {
        self.variables.iter().map(|(name, value)| (name.as_str(), value.clone()))
    }
}

fn parse_variable(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or_else(|| format!("must be NAME=VALUE (got `{text}`)"))?;
    Ok((format!("DWELL_{}", name.to_uppercase()), value.to_owned()))
}
