//! `dwell cluster connections`: lists the client connections of every node.

use dwell_client::ClientConnection;
use dwell_http::resources;
use futures::future::join_all;
use serde_json::{Value, json};

use crate::arguments::GlobalArguments;
use crate::output::render::value_name;
use crate::output::{self, Listed};
use crate::time::format_time_ms;

pub async fn run(global: &GlobalArguments) -> anyhow::Result<()> {
    let client = global.client()?;
    let members = client.discover().await?.members;
    let results = join_all(members.iter().map(|member| client.list_connections(&member.client_address))).await;
    let mut connections = Vec::<ClientConnection>::new();
    let mut failed = Vec::new();
    let mut last_error = None;
    for (member, result) in members.iter().zip(results) {
        match result {
            Ok(listed) => connections.extend(listed),
            Err(error) => {
                failed.push(format!("node {}", member.node_id));
                last_error = Some(error);
            }
        }
    }
    if failed.len() < members.len() {
        output::list(global.output, &connections)?;
    }
    let Some(error) = last_error else { return Ok(()) };
    Err(anyhow::Error::new(error).context(format!("cannot list the connections of {}", failed.join(", "))))
}

impl Listed<7> for ClientConnection {
    const COLUMNS: [&str; 7] = ["node", "address", "protocol", "user", "namespace", "connected", "client"];
    const EMPTY: &str = "no connections";

    fn row(&self) -> [String; 7] {
        [
            self.node_id.to_string(),
            self.address.clone(),
            value_name(self.protocol()).to_owned(),
            self.user.clone(),
            self.namespace.clone(),
            format_time_ms(self.connected_at_ms),
            self.client_name.clone(),
        ]
    }

    fn to_json(&self) -> Value {
        json!(resources::ClientConnection::from(self.clone()))
    }
}
