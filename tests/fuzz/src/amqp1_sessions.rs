//! Fuzzes the sessions and links of AMQP 1.0, on a node without authentication. The node must keep running and must
//! release the connection.

use std::net::SocketAddr;
use std::sync::LazyLock;

use dwell_amqp1::codec::frame::AMQP_HEADER;

use crate::target::Target;
use crate::{amqp1, ports};

static PORT: LazyLock<SocketAddr> = LazyLock::new(|| ports::start_node(false)[usize::from(ports::AMQP)]);

pub fn target() -> Target {
    Target { samples: vec![amqp1::frames()], protobuf_offset: None, read }
}

fn read(frames: &[u8]) {
    assert!(ports::answer(*PORT, &[&AMQP_HEADER, frames].concat()).is_some(), "cannot connect to the port");
}
