//! Completes the generated OpenAPI document with the parts that all operations share.

use std::collections::{HashMap, HashSet};

use http::Method;
use serde_json::{Value, json};
use utoipa::OpenApi as _;
use utoipa::openapi::OpenApi;

use crate::problem::{PROBLEM_JSON, Problem};

pub const BASE_PATH: &str = "/api/v1";

#[derive(utoipa::OpenApi)]
#[openapi(
    info(title = "Dwell HTTP API", version = "1", description = "Publish, consume and inspect messages with JSON."),
    components(schemas(Problem))
)]
struct Base;

/// The OpenAPI document.
pub struct Document {
    text: String,
    /// The names of the query parameters, by lowercase method and path template.
    query_parameters: HashMap<(String, String), Vec<String>>,
    /// The operations that take a request body.
    with_body: HashSet<(String, String)>,
}

impl Document {
    pub fn new(namespaced: OpenApi, cluster_wide: OpenApi) -> Document {
        let namespaced_paths: Vec<_> = namespaced.paths.paths.keys().map(|path| format!("{BASE_PATH}{path}")).collect();
        let mut document = json!(Base::openapi().nest(BASE_PATH, namespaced.merge_from(cluster_wide)));
        // The empty requirement stands for a session, a client certificate, or a node without users.
        document["security"] = json!([{"password": []}, {"token": []}, {}]);
        document["components"]["securitySchemes"] = json!({
            "password": {"type": "http", "scheme": "basic"},
            "token": {"type": "http", "scheme": "bearer", "bearerFormat": "JWT"},
        });
        document["components"]["responses"]["Problem"] = json!({
            "description": "An error.",
            "content": {PROBLEM_JSON: {"schema": {"$ref": "#/components/schemas/Problem"}}},
        });
        let mut query_parameters = HashMap::new();
        let mut with_body = HashSet::new();
        for (path, methods) in document["paths"].as_object_mut().into_iter().flatten() {
            for (method, operation) in methods.as_object_mut().into_iter().flatten() {
                let mut parameters = shared_parameters(path, namespaced_paths.contains(path));
                parameters.extend(operation["parameters"].as_array().into_iter().flatten().cloned());
                let names = parameters.iter().filter(|it| it["in"] == "query").filter_map(|it| it["name"].as_str());
                query_parameters.insert((method.clone(), path.clone()), names.map(str::to_owned).collect());
                with_body.extend(operation.get("requestBody").map(|_| (method.clone(), path.clone())));
                operation["parameters"] = parameters.into();
                operation["responses"]["default"] = json!({"$ref": "#/components/responses/Problem"});
            }
        }
        document.sort_all_objects();
        Document { text: format!("{document:#}\n"), query_parameters, with_body }
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn takes_body(&self, method: &Method, path: &str) -> bool {
        self.with_body.contains(&(method.as_str().to_lowercase(), path.to_owned()))
    }

    pub fn query_parameters(&self, method: &Method, path: &str) -> &[String] {
        let method = if method == Method::HEAD { &Method::GET } else { method };
        self.query_parameters.get(&(method.as_str().to_lowercase(), path.to_owned())).map_or(&[], Vec::as_slice)
    }
}

/// Returns the parameters in a path template, and `namespace` if it applies.
fn shared_parameters(path: &str, is_namespaced: bool) -> Vec<Value> {
    let in_path = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}')).map(|name| {
        let (description, schema) = match name {
            "sequence" => ("The message's sequence number.".to_owned(), json!({"type": "integer", "minimum": 1})),
            _ => (format!("The name of the {name}."), json!({"type": "string", "minLength": 1, "maxLength": 255})),
        };
        json!({"name": name, "in": "path", "required": true, "description": description, "schema": schema})
    });
    let namespace = json!({"name": "namespace", "in": "query", "schema": {"type": "string", "default": "default"}});
    in_path.chain(is_namespaced.then_some(namespace)).collect()
}
