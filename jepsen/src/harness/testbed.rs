//! Runs fault scenarios against a cluster of real server processes.

use std::path::PathBuf;

use dwell_client::ClientOptions;

use crate::harness::cluster::Cluster;
use crate::harness::node::Node;
use crate::scenarios::Testbed;

/// The value of the `snapshot_log_entries_kept` setting that the scenarios require on every node.
pub const LOG_ENTRIES_KEPT: u64 = 500;

impl Testbed for Cluster {
    fn members(&self) -> Vec<u64> {
        Cluster::members(self)
    }

    fn client_address(&self, node: u64) -> String {
        self.node(node).map(Node::client_address).unwrap_or_default()
    }

    fn client_options(&self) -> ClientOptions {
        ClientOptions::default()
    }

    fn data_directory(&self, node: u64) -> PathBuf {
        self.node(node).map(Node::data_directory).unwrap_or_default()
    }

    fn log_entries_kept(&self) -> u64 {
        LOG_ENTRIES_KEPT
    }

    fn exits(&self) -> u32 {
        Cluster::exits(self).values().sum()
    }

    async fn kill(&self, node: u64) -> anyhow::Result<()> {
        Ok(Cluster::kill(self, &[node]).await?)
    }

    async fn shut_down(&self, node: u64) -> anyhow::Result<()> {
        let node = self.node(node)?;
        node.send_terminate()?;
        node.reap().await?;
        Ok(())
    }

    async fn start(&self, node: u64) -> anyhow::Result<()> {
        Ok(self.start_node(node)?)
    }

    fn set_partitioned(&self, node: u64, is_partitioned: bool) {
        for other in self.members().into_iter().filter(|other| *other != node) {
            self.network().change(node, other, |rule| rule.cut = is_partitioned);
            self.network().change(other, node, |rule| rule.cut = is_partitioned);
        }
    }
}
