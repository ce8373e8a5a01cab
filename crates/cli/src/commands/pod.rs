//! `dwell pod`: runs and manages a node in a Kubernetes StatefulSet.

mod arguments;
#[cfg(feature = "kubernetes")]
mod execute;

pub use self::arguments::PodCommand;
#[cfg(feature = "kubernetes")]
pub use self::execute::run;

#[cfg(not(feature = "kubernetes"))]
pub async fn run(_: &crate::arguments::GlobalArguments, _: PodCommand) -> anyhow::Result<()> {
    Err(crate::errors::missing_feature::MissingFeature { command: "pod", feature: "kubernetes" }.into())
}
