//! Acks, nacks and extensions outside a consume stream.

use dwell_proto::api::Operation;
use dwell_proto::v1;
use tonic::Status;

use super::Coordinator;
use crate::split::{check_parts, leases_by_partition};

/// A request with leases, whose response lists those that were lost.
pub trait Settlement: Operation<Response: Default> + Clone {
    /// Returns the request's leases.
    fn leases(&mut self) -> &mut Vec<v1::Lease>;

    /// Returns the lost leases of a response.
    fn lost(response: &mut Self::Response) -> &mut Vec<v1::Lease>;
}

macro_rules! settlements {
    ($($request:ident),*) => {$(
        impl Settlement for v1::$request {
            fn leases(&mut self) -> &mut Vec<v1::Lease> {
                &mut self.leases
            }

            fn lost(response: &mut Self::Response) -> &mut Vec<v1::Lease> {
                &mut response.lost
            }
        }
    )*};
}

settlements!(AckRequest, NackRequest, ExtendRequest);

impl Coordinator {
    /// Sends each lease to the partition of its message.
    pub async fn settle<S: Settlement>(&self, mut request: S) -> Result<S::Response, Status> {
        let groups = leases_by_partition(std::mem::take(request.leases()), self.count());
        if groups.is_empty() {
            return self.first(request).await;
        }

        let part_of = |(partition, leases)| {
            let mut part = request.clone();
            *part.leases() = leases;
            (partition, part)
        };
        let parts: Vec<_> = groups.into_iter().map(part_of).collect();
        let answers = self.call_each(parts).await;
        check_parts(&answers)?;

        let mut merged = S::Response::default();
        for answer in answers {
            S::lost(&mut merged).append(S::lost(&mut answer?));
        }
        Ok(merged)
    }
}
