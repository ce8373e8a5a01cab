//! Recognizes a Kubernetes StatefulSet that runs fewer pods than the cluster has members.

/// The apparent removal of a StatefulSet's last pods while their nodes are still members.
///
/// It is inferred from the members' addresses. A failure of the same pods looks the same, so it must never be a reason
/// to remove a member.
#[derive(Debug)]
pub struct ForcedScaleDown {
    last: Pod,
    /// The number of pods up to the last one that responds.
    kept: u32,
    are_kept_pods_up: bool,
}

impl ForcedScaleDown {
    /// Takes each member's peer address and whether it responds. Returns `None` unless all members are pods, and the
    /// one with the highest ordinal is down.
    pub fn detect<'a>(members: impl IntoIterator<Item = (&'a str, bool)>) -> Option<ForcedScaleDown> {
        let pods = members.into_iter().map(|(address, is_up)| Some((Pod::parse(address)?, is_up)));
        let pods = pods.collect::<Option<Vec<_>>>()?;
        let last_up = pods.iter().filter(|(_, is_up)| *is_up).map(|(pod, _)| pod.ordinal).max()?;
        let are_kept_pods_up = pods.iter().all(|(pod, is_up)| *is_up || pod.ordinal > last_up);
        let (last, _) = pods.into_iter().max_by_key(|(pod, _)| pod.ordinal)?;
        (last_up < last.ordinal).then(|| ForcedScaleDown { last, kept: last_up + 1, are_kept_pods_up })
    }

    /// Returns whether the scale-down accounts for every member that does not respond.
    pub(crate) fn explains_all_missing(&self) -> bool {
        self.are_kept_pods_up
    }

    /// Returns the command that brings the missing pods back.
    pub fn undo_command(&self) -> String {
        let Pod { stateful_set, ordinal, domain } = &self.last;
        let scope = domain.split('.').nth(1).map(|namespace| format!(" --namespace {namespace}")).unwrap_or_default();
        format!("kubectl scale statefulset {stateful_set}{scope} --replicas {}", u64::from(*ordinal) + 1)
    }

    /// Returns the command that removes the members of the missing pods.
    pub fn prune_command(&self) -> String {
        let Pod { stateful_set, domain, .. } = &self.last;
        format!("dwell pod prune --replicas {} --host '{stateful_set}-{{ordinal}}.{domain}'", self.kept)
    }
}

/// The parts of a StatefulSet pod's DNS name.
#[derive(Debug)]
struct Pod {
    stateful_set: String,
    ordinal: u32,
    domain: String,
}

impl Pod {
    /// Parses `NAME-ORDINAL.SERVICE.NAMESPACE.svc[.DOMAIN]:PORT`, or a shorter name under the chart's peer Service.
    fn parse(address: &str) -> Option<Pod> {
        let (pod, domain) = address.rsplit_once(':')?.0.split_once('.')?;
        let (stateful_set, ordinal) = pod.rsplit_once('-')?;
        let ordinal = ordinal.parse().ok()?;
        let mut labels = domain.split('.');
        let is_pod = labels.next()?.ends_with("-peers") || labels.nth(1) == Some("svc");
        is_pod.then(|| Pod { stateful_set: stateful_set.to_owned(), ordinal, domain: domain.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_down_explains_only_the_absence_of_the_last_pods() {
        let pods = ["d-0.d-peers:7601", "d-1.d-peers:7601", "d-2.d-peers:7601"];
        let explains =
            |up: [bool; 3]| ForcedScaleDown::detect(pods.into_iter().zip(up)).map(|it| it.explains_all_missing());
        assert_eq!(explains([true, false, false]), Some(true));
        assert_eq!(explains([false, true, false]), Some(false));
        assert_eq!(explains([false, false, true]), None);
        assert_eq!(explains([true, true, true]), None);
    }
}
