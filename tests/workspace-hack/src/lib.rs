//! An empty crate that lets `make test-cluster` reuse the build of `make test`.
//!
//! Cargo derives the features of dependencies from the selected packages, so selecting the whole workspace after the
//! default members would compile nearly everything again. This default member has the other packages as
//! dev-dependencies. Their features count, but they are not compiled, because the crate has no tests.
//!
//! Cargo's `resolver.feature-unification` setting replaces this crate once it is stable.
