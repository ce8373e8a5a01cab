//! Parameters and responses that several resources share.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::extract::Json;
use crate::problem::Problem;

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
#[into_params(parameter_in = Query)]
pub struct Paging {
    /// The maximum number of results. Defaults to 100.
    #[param(maximum = 1000)]
    pub page_size: u32,
    /// The `next_page_token` of the previous page. A page can be short or empty even if more pages follow.
    pub page_token: String,
}

pub fn invalid_page_token<E>(_: E) -> Problem {
    Problem::invalid_field("page_token", "must be the `next_page_token` of an earlier response")
}

/// The result of creating or updating a resource.
#[derive(Serialize, ToSchema)]
pub struct Declared {
    /// False if the resource already existed.
    pub created: bool,
    /// Configuration problems that can cause messages to be lost or retained.
    pub warnings: Vec<String>,
}

impl IntoResponse for Declared {
    fn into_response(self) -> Response {
        (if self.created { StatusCode::CREATED } else { StatusCode::OK }, Json(self)).into_response()
    }
}

/// Converts each element of a list.
pub fn convert_all<T: Into<U>, U>(items: impl IntoIterator<Item = T>) -> Vec<U> {
    items.into_iter().map(Into::into).collect()
}
