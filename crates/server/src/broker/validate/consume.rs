//! Validates requests to attach a consumer, set its prefetch limit (credit) and receive messages.

use std::net::SocketAddr;

use dwell_machine as machine;
use dwell_machine::limits::{
    CONSUMER_LEASES_MAX, CREDIT_MAX, RECEIVE_MESSAGES_MAX, RECEIVE_WAIT_MS_MAX, SESSION_TIMEOUT_MS_DEFAULT,
};
use dwell_proto::v1;

use super::settle::lease;
use super::{Checked, count, invalid, name, optional_name, text, timeout, within};

/// Validates a request to attach a consumer to a queue. The caller must set the attachment ID, and must generate a
/// consumer ID if the client did not provide one.
pub fn attach(attach: v1::Attach) -> Checked<machine::Attach> {
    name("attach.queue", &attach.queue)?;
    optional_name("attach.consumer_id", &attach.consumer_id)?;
    text("attach.worker", &attach.worker)?;
    let address = match attach.client_address.parse::<SocketAddr>() {
        Ok(address) => address.to_string(),
        Err(_) if attach.client_address.is_empty() => String::new(),
        Err(_) => {
            return invalid("attach.client_address", "must be an IP address and a port, such as `192.0.2.1:5000`");
        }
    };
    let session_timeout_ms =
        timeout("attach.session_timeout_ms", attach.session_timeout_ms, SESSION_TIMEOUT_MS_DEFAULT)?;
    count("attach.holding", attach.holding.len(), 0, CONSUMER_LEASES_MAX as usize)?;
    let credit = match (attach.exclusive_owner, attach.credit) {
        (false, asked) => credit("attach.credit", asked)?,
        (true, 0) => 0,
        (true, asked) => return invalid("attach.credit", format!("must be 0 for an exclusive owner (got {asked})")),
    };
    if attach.exclusive_owner && attach.queue_id.is_none() {
        return invalid("attach.queue_id", "is required for an exclusive owner; `DescribeQueue` returns it");
    }
    Ok(machine::Attach {
        queue: attach.queue,
        consumer_id: attach.consumer_id,
        credit: if attach.paused { 0 } else { credit },
        session_timeout_ms,
        holding: attach.holding.into_iter().map(lease).collect(),
        attachment: 0,
        is_pulled: attach.is_pulled,
        worker: attach.worker,
        address,
        priority: attach.priority,
        exclusive: attach.exclusive,
        exclusive_owner: attach.exclusive_owner,
        cancelled: attach.cancelled,
        supports_demand: attach.supports_demand,
        epoch: attach.epoch,
        instance_id: attach.instance_id,
        ..Default::default()
    })
}

/// Validates a consumer's prefetch limit (credit).
fn credit(field: &str, credit: u32) -> Checked<u32> {
    if credit == 0 || credit > CREDIT_MAX {
        return invalid(field, format!("must be between 1 and {CREDIT_MAX} (got {credit})"));
    }
    Ok(credit)
}

/// Validates a request to change a consumer's credit. Returns the credit, excluding extra credit.
pub fn set_credit(set: v1::SetCredit) -> Checked<u32> {
    within("extra_credit", set.extra_credit.into(), 0, (CONSUMER_LEASES_MAX - CREDIT_MAX).into())?;
    credit("credit", set.credit)
}

/// Validates a request for more messages in on-demand mode. Returns their number.
pub fn demand(demand: v1::Demand) -> Checked<u32> {
    credit("demand.count", demand.count)
}

/// Validates a receive request. Returns the command and the wait time in milliseconds. The caller sets `bytes_max`.
pub fn receive(request: v1::ReceiveRequest) -> Checked<(machine::Receive, u64)> {
    name("queue", &request.queue)?;
    within("messages_max", request.messages_max.into(), 1, RECEIVE_MESSAGES_MAX.into())?;
    let wait_ms = within("wait_ms", request.wait_ms, 0, RECEIVE_WAIT_MS_MAX)?;
    let lease_timeout_ms = timeout("lease_timeout_ms", request.lease_timeout_ms, 0)?;
    let messages_max = request.messages_max;
    Ok((machine::Receive { queue: request.queue, messages_max, lease_timeout_ms, bytes_max: 0 }, wait_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credit_of_zero_and_of_a_billion_is_refused() {
        assert!(credit("credit", 0).is_err());
        assert!(credit("credit", 1_000_000_000).is_err());
        assert!(credit("credit", CREDIT_MAX).is_ok());
    }
}
