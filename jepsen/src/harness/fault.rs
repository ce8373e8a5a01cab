//! The kinds of faults.

use clap::ValueEnum;

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, ValueEnum)]
pub enum Fault {
    /// Kills one node with SIGKILL, targeting the leader half of the time.
    KillOne,
    /// Sends SIGKILL to several nodes at once: as many as can fail without the cluster losing its quorum.
    KillMinority,
    /// Kills all nodes simultaneously with SIGKILL.
    KillAll,
    /// Uses SIGSTOP and SIGCONT to pause and resume either one node or a minority of the nodes.
    Pause,
    /// Pauses a majority of the nodes with SIGSTOP, then resumes them with SIGCONT.
    PauseMajority,
    /// Pauses the leader while it has buffered deliveries, recalls those messages, and then resumes the paused node.
    PauseDelivering,
    /// Restarts the nodes one at a time with SIGTERM, waiting for each node to come back up.
    RollingRestart,
    /// Isolates the leader from the other nodes, but not from the clients.
    PartitionLeader,
    /// Partitions the nodes into two random halves.
    PartitionHalves,
    /// Partitions the network so that each node can reach a different majority of the nodes.
    PartitionRing,
    /// Partitions the nodes into two halves, with one bridge node that can reach both halves.
    PartitionBridge,
    /// Drops either the incoming or the outgoing packets of one node.
    PartitionOneWay,
    /// Keeps one node from accepting its peers' connections, while its own connections to them work.
    PartitionInbound,
    /// Keeps the leader of `default` from accepting its peers' connections.
    PartitionInboundLeader,
    /// Cuts the leader off from a majority, but not from a follower whose vote its successor needs.
    PartitionLeaderMinority,
    /// Cuts all links except those within a bare majority of the namespace's replicas. With `--namespaces` and at least
    /// four nodes, `default` then has no majority.
    PartitionNamespaceMajority,
    /// Limits the bandwidth between the clients and the nodes, and sends a large message.
    SlowClients,
    /// Limits the bandwidth between the nodes.
    SlowPeers,
    /// Delays all packets.
    Latency,
    /// Drops packets at random.
    Loss,
    /// Offsets each node's clock by a different amount.
    ClockSkew,
    /// Makes all clocks jump back and forth.
    ClockJump,
    /// Offsets the clocks of a minority of the nodes, usually including the leader. The offsets range from seconds to
    /// years.
    ClockMinority,
    /// Makes a minority of the clocks jump back and forth. The jumps range from seconds to years.
    ClockMinorityJump,
    /// Steps all clocks simultaneously by the same amount, as a faulty time source would.
    ClockStep,
    /// Cuts power to one node, which loses its unsynced writes.
    PowerOne,
    /// Cuts power to the largest possible minority of the nodes simultaneously.
    PowerMinority,
    /// Cuts power to all nodes simultaneously.
    PowerAll,
    /// Flips bits in the Raft log files, or truncates them, on a minority of the nodes.
    CorruptLog,
    /// Corrupts the state and snapshot files on a minority of the nodes by flipping bits or truncating the files.
    CorruptState,
    /// Fills the disks of one or more nodes.
    DiskFull,
    /// Fills one follower's disk beyond the watermark with another program's file.
    DiskLowOne,
    /// Fills every disk beyond the watermark with another program's file, then consumes, recalls and deletes.
    DiskLowAll,
    /// Restarts a majority of the nodes on empty disks, then restores their original data.
    EmptyDisks,
    /// Adds one node to the cluster and removes another.
    Membership,
    /// Transfers leadership repeatedly.
    HandOver,
    /// Triggers snapshots on one node after another.
    Snapshots,
    /// Publishes messages until the nodes reach their disk usage limit, then consumes the backlog.
    Backlog,
    /// Restores a namespace from a backup, then uses the handles and a lease from before the restore.
    Restore,
    /// Drains nodes, changes replica sets, and creates and deletes namespaces. Requires `--namespaces`.
    Moves,
}

/// The part of the system that a fault affects. Two faults in the same area never run concurrently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Area {
    /// Server processes and their data on disk.
    Node,
    /// Network connectivity.
    Partition,
    /// Network latency, packet loss and bandwidth.
    Quality,
    /// The nodes' wall clocks.
    Clock,
    /// Cluster membership and leadership.
    Members,
    /// Raft log retention.
    Log,
}

impl Fault {
    /// Returns all faults.
    pub fn all() -> &'static [Fault] {
        Fault::value_variants()
    }

    /// Returns the faults that do not require namespaces.
    pub fn without_namespaces() -> Vec<Fault> {
        Fault::all().iter().copied().filter(|fault| *fault != Fault::Moves).collect()
    }

    /// Returns the fault's command-line name.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    pub(crate) fn area(self) -> Area {
        match self {
            Fault::PartitionLeader
            | Fault::PartitionHalves
            | Fault::PartitionRing
            | Fault::PartitionBridge
            | Fault::PartitionOneWay
            | Fault::PartitionInbound
            | Fault::PartitionInboundLeader
            | Fault::PartitionLeaderMinority
            | Fault::PartitionNamespaceMajority => Area::Partition,
            Fault::Latency | Fault::Loss | Fault::SlowClients | Fault::SlowPeers => Area::Quality,
            Fault::ClockSkew
            | Fault::ClockJump
            | Fault::ClockMinority
            | Fault::ClockMinorityJump
            | Fault::ClockStep => Area::Clock,
            Fault::Membership | Fault::HandOver | Fault::Moves => Area::Members,
            Fault::Snapshots => Area::Log,
            _ => Area::Node,
        }
    }

    /// Returns `true` if the fault destroys durable data. Such faults run alone and affect only a minority of the
    /// nodes.
    pub fn is_corruption(self) -> bool {
        matches!(self, Fault::CorruptLog | Fault::CorruptState)
    }

    /// Returns `true` if the fault skews the clocks on a majority of the nodes.
    pub fn misleads_majority(self) -> bool {
        matches!(self, Fault::ClockSkew | Fault::ClockJump | Fault::ClockStep)
    }

    /// Returns `true` if the fault ends on its own, as a rolling restart does. Other faults last for a planned
    /// duration.
    pub(crate) fn has_own_length(self) -> bool {
        matches!(self, Fault::RollingRestart | Fault::Restore)
    }

    /// Returns `true` if the fault needs nodes that have a disk watermark.
    pub fn needs_watermark(self) -> bool {
        matches!(self, Fault::Backlog | Fault::DiskLowAll | Fault::DiskLowOne)
    }

    /// Returns `true` if the fault can take a leader or a majority to its watermark, so that schedules wait.
    ///
    /// In a partitioned namespace, the follower whose disk is low may lead another partition until it has handed over.
    pub fn may_stop_schedules(self, is_partitioned: bool) -> bool {
        matches!(self, Fault::Backlog | Fault::DiskLowAll | Fault::DiskFull)
            || self == Fault::DiskLowOne && is_partitioned
    }

    /// Returns `true` if a connected majority, where the fault leaves one, must keep serving.
    pub(crate) fn requires_progress(self) -> bool {
        self.area() == Area::Partition
            || matches!(self, Fault::KillOne | Fault::KillMinority | Fault::Pause)
            || matches!(self, Fault::PowerOne | Fault::PowerMinority | Fault::DiskLowOne)
            || matches!(self, Fault::SlowClients | Fault::SlowPeers)
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn fault_names_match_the_command_line() {
        assert_eq!(Fault::PartitionOneWay.name(), "partition-one-way");
        assert_eq!(Fault::all().len(), 40);
    }
}
