//! The numbering and the flow control of a session's transfer frames.

use std::ops::RangeInclusive;

use crate::codec::descriptor::{BEGIN, DISPOSITION, FLOW, TRANSFER};
use crate::codec::encoder::Encoder;
use crate::codec::performative::{Begin, Flow};
use crate::output::Output;

/// The window that the gateway announces in both directions. Link credit and TCP limit what a client sends.
const WINDOW: u32 = i32::MAX as u32;

/// The state of a link's flow control, as a `flow` reports it.
#[derive(Debug, Clone, Copy)]
pub struct LinkFlow {
    pub handle: u32,
    pub delivery_count: u32,
    pub credit: u32,
    pub drain: bool,
}

/// The fields of a transfer frame.
#[derive(Debug, Clone, Copy)]
pub struct TransferFrame {
    pub handle: u32,
    /// The number of the delivery in its session, from 1. Unlike the delivery ID, it does not wrap around.
    pub tag: u64,
    pub settled: bool,
    pub more: bool,
    pub aborted: bool,
}

/// The transfer frames that a session has exchanged, and how many more the client accepts.
#[derive(Debug)]
pub struct Window {
    /// The channel, which is the same in both directions.
    pub channel: u16,
    next_incoming_id: u32,
    next_outgoing_id: u32,
    frames_left: u32,
}

impl Window {
    /// Answers the client's `begin`.
    pub fn begin(channel: u16, begin: Begin, handle_max: u32, output: &mut Output) -> Window {
        output.write(channel, BEGIN, |fields| {
            fields.ushort(channel).uint(0).uint(WINDOW).uint(WINDOW).uint(handle_max);
        });
        let Begin { next_outgoing_id, incoming_window } = begin;
        Window { channel, next_incoming_id: next_outgoing_id, next_outgoing_id: 0, frames_left: incoming_window }
    }

    /// Returns the number of transfer frames that may be sent.
    pub fn frames_left(&self) -> usize {
        self.frames_left as usize
    }

    pub fn update(&mut self, flow: &Flow) {
        let in_transit = self.next_outgoing_id.wrapping_sub(flow.next_incoming_id.unwrap_or(0));
        self.frames_left = flow.incoming_window.saturating_sub(in_transit);
    }

    pub fn count_received(&mut self) {
        self.next_incoming_id = self.next_incoming_id.wrapping_add(1);
    }

    /// Appends a `flow` with the state of the session, and of a link if there is one.
    pub fn write_flow(&self, output: &mut Output, link: Option<LinkFlow>) {
        output.write(self.channel, FLOW, |fields| {
            fields.uint(self.next_incoming_id).uint(WINDOW).uint(self.next_outgoing_id).uint(WINDOW);
            if let Some(LinkFlow { handle, delivery_count, credit, drain }) = link {
                fields.uint(handle).uint(delivery_count).uint(credit).null().boolean(drain);
            }
        });
    }

    /// Settles deliveries with the state that `write_state` appends. `is_receiver` is the gateway's role.
    pub fn write_disposition(
        &self,
        output: &mut Output,
        is_receiver: bool,
        (first, last): (u32, u32),
        write_state: impl FnOnce(&mut Encoder<'_>),
    ) {
        output.write(self.channel, DISPOSITION, |fields| {
            write_state(fields.boolean(is_receiver).uint(first).uint(last).boolean(true));
        });
    }

    /// Appends a transfer frame. The window must have room for it.
    pub fn write_transfer(&mut self, output: &mut Output, frame: TransferFrame, payload: &[u8]) {
        debug_assert!(self.frames_left > 0 && payload.len() <= output.payload_bytes_max());
        self.frames_left = self.frames_left.saturating_sub(1);
        self.next_outgoing_id = self.next_outgoing_id.wrapping_add(1);

        let write = |fields: &mut Encoder<'_>| {
            fields.uint(frame.handle).uint(delivery_id(frame.tag)).binary(&frame.tag.to_be_bytes()).uint(0);
            fields.boolean(frame.settled).boolean(frame.more);
            if frame.aborted {
                fields.null().null().boolean(false).boolean(true);
            }
        };
        output.write_with_payload(self.channel, TRANSFER, write, payload);
    }
}

/// Returns the ID under which the client knows a delivery.
pub fn delivery_id(tag: u64) -> u32 {
    tag.wrapping_sub(1) as u32
}

/// Returns the tags of the deliveries from the ID `first` to `last`, given the latest tag, or `None` if there are none.
pub fn tags(first: u32, last: u32, last_tag: u64) -> Option<RangeInclusive<u64>> {
    let tag = |id: u32| last_tag.saturating_add_signed(id.wrapping_sub(delivery_id(last_tag)).cast_signed().into());
    Some(tag(first)..=tag(last)).filter(|tags| !tags.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_of_delivery_ids_may_wrap_around() {
        assert_eq!(tags(0, 2, 10), Some(1..=3));
        assert_eq!(tags(u32::MAX, 1, (1 << 32) + 5), Some(1 << 32..=(1 << 32) + 2));
        assert_eq!(tags(2, 1, 10), None);
    }
}
