//! Reads the virtual hosts to import from a definitions file.

use std::path::Path;

use anyhow::Context as _;
use dwell_admin::Report;

use crate::definitions::Definitions;
use crate::mapping::Mapping;
use crate::plan::print_warnings;

/// A definitions file, and the part of it to import.
#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    /// The file that RabbitMQ exported.
    pub file: &'a Path,
    /// The only virtual host to import.
    pub vhost: Option<&'a str>,
    /// The only namespace to import into. By default, each virtual host becomes the namespace of the same name.
    pub namespace: Option<&'a str>,
}

/// The definitions of a virtual host, and the namespace that they are imported into.
pub(crate) struct VirtualHost {
    pub name: String,
    pub namespace: String,
    pub definitions: Definitions,
}

impl Selection<'_> {
    /// Reads the selected virtual hosts, and reports those that have no valid namespace.
    pub(crate) fn read(self, report: &dyn Report) -> anyhow::Result<Vec<VirtualHost>> {
        let Selection { file, vhost, namespace } = self;
        let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
        let unread = || format!("{} is not a valid RabbitMQ definitions file", file.display());
        let named = Definitions::vhosts(&text).with_context(unread)?;
        let Mapping { pairs, omitted } = Mapping::new(&named, vhost, namespace)?;
        let mut vhosts = Vec::new();
        for (name, namespace) in pairs {
            let definitions = Definitions::read(&text, &name).with_context(unread)?;
            vhosts.push(VirtualHost { name, namespace, definitions });
        }
        print_warnings(report, &omitted)?;
        Ok(vhosts)
    }
}
