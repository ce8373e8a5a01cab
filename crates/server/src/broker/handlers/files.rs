//! Recording which objects the files of `dwell apply` have declared.

use dwell_consensus::group::Consistency;
use dwell_machine::{Command, Machine};
use dwell_proto::v1;
use dwell_proto::v1::binding::Destination;
use dwell_proto::v1::file_object::Id;
use prost::Message as _;

use crate::auth::Requirement;
use crate::broker::context::{CallContext, user_of};
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::resources::Resources;
use crate::broker::validate;

/// Handles requests about files.
pub struct FilesHandler {
    executor: Executor,
}

impl FilesHandler {
    pub fn new(resources: &Resources) -> Self {
        Self { executor: Executor::new(resources) }
    }

    #[tracing::instrument(skip_all, fields(namespace = call.caller.namespace()))]
    pub async fn declare_file(
        &self,
        call: &CallContext,
        request: v1::DeclareFileRequest,
    ) -> Result<v1::DeclareFileResponse, RequestError> {
        let command = validate::declare_file(user_of(&call.principal), request)?;
        self.executor.execute(Command::DeclareFile(Box::new(command))).await?;
        Ok(v1::DeclareFileResponse {})
    }

    #[tracing::instrument(skip_all, fields(namespace = call.caller.namespace()))]
    pub async fn record_file_object(
        &self,
        call: &CallContext,
        request: v1::RecordFileObjectRequest,
    ) -> Result<v1::RecordFileObjectResponse, RequestError> {
        let command = validate::record_file_object(request)?;
        self.executor.execute(Command::RecordFileObject(Box::new(command.clone()))).await?;

        // This node has applied the command, so its state is recent enough.
        let is_shared = move |machine: &Machine| machine.is_in_another_file(&command.file, &command.object);
        let shared = self.executor.group().read(Consistency::Stale, is_shared).await?;
        Ok(v1::RecordFileObjectResponse { shared })
    }

    #[tracing::instrument(skip_all, fields(namespace = call.caller.namespace()))]
    pub async fn get_file(
        &self,
        call: &CallContext,
        request: v1::GetFileRequest,
    ) -> Result<v1::GetFileResponse, RequestError> {
        validate::name("file", &request.file)?;
        let permit = self.executor.read_permit(call.consistency()).await?;
        let found = permit.read(move |machine, _| file_of(machine, &request.file)).await?;
        let Some(mut file) = found else { return Ok(v1::GetFileResponse { file: None }) };

        let recorded = file.objects.len();
        call.caller.with_permissions(|meets| file.objects.retain(|object| is_visible(object, meets)));
        file.hidden_objects = u32::try_from(recorded - file.objects.len()).unwrap_or(u32::MAX);
        Ok(v1::GetFileResponse { file: Some(file) })
    }
}

fn file_of(machine: &Machine, name: &str) -> Option<v1::File> {
    let record = machine.file(name)?;
    let describe = |object: Vec<u8>| v1::RecordedObject {
        object: v1::FileObject::decode(object.as_slice()).ok(),
        shared: machine.is_in_another_file(name, &object),
    };
    let objects = machine.file_objects(name).into_iter().map(describe).collect();
    Some(v1::File { version: record.version, digest: record.digest.clone(), objects, hidden_objects: 0 })
}

/// Returns whether the user would see the object in a list of its kind.
fn is_visible(recorded: &v1::RecordedObject, meets: &dyn Fn(&Requirement<'_>) -> bool) -> bool {
    let may_list = |name: &str| meets(&Requirement::List(name));
    match recorded.object.as_ref().and_then(|object| object.id.as_ref()) {
        Some(Id::Queue(name) | Id::Exchange(name) | Id::Schedule(name)) => may_list(name),
        Some(Id::Calendar(_)) => true,
        Some(Id::Binding(binding)) => match &binding.destination {
            Some(Destination::Queue(name) | Destination::ToExchange(name)) => {
                may_list(&binding.exchange) && may_list(name)
            }
            None => false,
        },
        Some(Id::Policy(_) | Id::OperatorPolicy(_)) => meets(&Requirement::ListAll),
        None => false,
    }
}
