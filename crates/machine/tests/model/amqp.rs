//! Runs random workloads on AMQP queues and checks invariants. The reference model does not implement RabbitMQ's
//! semantics, because `make -C tests/amqp diff` compares them with RabbitMQ itself.

use dwell_machine::{
    AmqpOverflow, AmqpSettings, Command, Counts, Overflow, PublishMessage, QueueSettings, QueueView, Transact,
};
use proptest::prelude::*;

use crate::model::compare::Checked;
use crate::model::config;
use crate::model::replicas::{self, Invariants};
use crate::model::workload::{self, EXCHANGES, Limits, QUEUES};

/// The TTL that accompanies `zero_ttl`.
const ZERO_TTL_MS: u64 = 100;

fn queue_options() -> impl Strategy<Value = AmqpSettings> {
    (0_i32..3, any::<bool>(), prop::bool::weighted(0.15), prop::bool::weighted(0.15), 0_i32..4).prop_map(
        |(queue_type, ignores_priority, zero_ttl, zero_length, overflow)| AmqpSettings {
            unlimited_deliveries: false,
            queue_type,
            ignores_priority,
            zero_ttl,
            zero_length,
            overflow,
        },
    )
}

/// Converts a generated command to its AMQP form. `options` has one element for each of [`QUEUES`].
fn convert(mut command: Command, options: &[AmqpSettings]) -> Command {
    match &mut command {
        Command::DeclareQueue(declare) => {
            let index = QUEUES.iter().position(|queue| *queue == declare.queue).unwrap_or(0);
            convert_settings(&mut declare.settings, options[index]);
        }
        // `check_queue` needs to know whether a queue had a dead-letter target when its messages died.
        Command::UpdateQueue(update) => update.fields.retain(|field| field != "dead_letter" && field != "failed"),
        Command::DeclareExchange(declare) => declare.routes_when_due |= declare.exchange == EXCHANGES[1],
        Command::Publish(publish) | Command::Transact(Transact { publish, .. }) => {
            publish.messages.iter_mut().for_each(convert_message);
        }
        _ => {}
    }
    command
}

fn convert_settings(settings: &mut QueueSettings, amqp: AmqpSettings) {
    // AMQP limits count only ready messages. Updates in the workload still produce the other combinations.
    settings.amqp = Some(amqp);
    settings.limits_ready = true;
    settings.bytes_max = 0;
    // By default, an AMQP queue keeps no failed messages.
    settings.failed = None;
    settings.set_overflow(match amqp.overflow() {
        AmqpOverflow::Unspecified | AmqpOverflow::DropHead => Overflow::DropHead,
        AmqpOverflow::RejectPublish | AmqpOverflow::RejectPublishDlx => Overflow::Reject,
    });
    if amqp.zero_ttl {
        settings.message_ttl_ms = ZERO_TTL_MS;
    }
    if amqp.zero_length {
        settings.messages_max = 1;
    }
}

/// Marks a message as published over AMQP. Odd delays become `x-delay` headers, and short TTLs become a TTL of 0.
fn convert_message(message: &mut PublishMessage) {
    message.content.properties = vec![0, 0];
    message.independent = true;
    if !message.delay_ms.is_multiple_of(2) {
        message.content.headers.insert("x-delay".into(), message.delay_ms.to_string());
        message.from_x_delay = true;
        message.due_at_ms = 0;
    }
    if (1..20).contains(&message.ttl_ms) {
        message.zero_ttl = true;
        message.ttl_ms = ZERO_TTL_MS;
    }
}

/// The AMQP options of each of [`QUEUES`].
struct AmqpQueues(Vec<AmqpSettings>);

impl Invariants for AmqpQueues {
    fn convert(&self, command: Command) -> Command {
        convert(command, &self.0)
    }

    fn check_queue(&self, queue: &QueueView) -> Checked {
        let QueueView { settings, totals, .. } = queue;
        let Counts { scheduled, ready, leased, retained, .. } = queue.counts;
        let stored = scheduled + ready + leased + retained;
        let died = match settings.dead_letter {
            Some(_) => totals.dead_lettered + totals.dead_letters_lost,
            None => totals.expired + totals.rejected + totals.exhausted + totals.overflowed,
        };
        let removed = totals.acknowledged + totals.recalled + totals.replaced + totals.moved + totals.routed;
        prop_assert_eq!(totals.published, stored + died + removed, "messages lost or duplicated in {:?}", queue);

        if settings.overflow() != Overflow::Reject && settings.messages_max > 0 {
            let limit = if settings.amqp.is_some_and(|amqp| amqp.zero_length) { 0 } else { settings.messages_max };
            prop_assert!(ready <= limit, "length limit exceeded in {:?}", queue);
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(config(1))]

    #[test]
    fn amqp_queues_account_for_every_message(
        steps in prop_oneof![2 => workload::steps().boxed(), 1 => workload::jobs(Limits::All).boxed()],
        options in prop::collection::vec(queue_options(), QUEUES.len()),
    ) {
        replicas::run(&steps, AmqpQueues(options))?;
    }
}
