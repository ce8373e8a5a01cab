//! Decodes requests with bounded memory use, and rejects unknown fields.
//!
//! An empty message takes two bytes on the wire but hundreds in memory, so a request within the size limit could
//! allocate gigabytes before it is validated. To prevent this, the elements of repeated fields are counted in the
//! encoded request first, using the schema in [`FILE_DESCRIPTOR_SET`].
//!
//! The same pass rejects unknown fields in `dwell.v1`, so that a server never ignores part of a newer client's
//! request. The other protocols allow them, because nodes and KEDA are upgraded independently.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::LazyLock;

use bytes::{Buf, Bytes};
use prost::encoding::{WireType, decode_key, decode_varint};
use prost::{Message, Name};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FileDescriptorSet, MethodDescriptorProto};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::v1::{ErrorReason, Failure};

/// The encoded descriptors of all files in `proto/`, used for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The maximum total number of elements in a request's repeated fields, including those of nested messages. Valid
/// requests never reach this limit, because the number of messages and headers is limited too.
pub const ELEMENTS_MAX: usize = 1 << 18;

/// The maximum nesting depth. Deeper messages fail to decode.
const DEPTH_MAX: usize = 100;

const UNKNOWN_FIELD: &str = "is a field number that this server does not know; omit the field, or upgrade the server";

/// The reason that a request was rejected during decoding.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The request's repeated fields have too many elements.
    #[error("too many elements in the request's repeated fields (limit {ELEMENTS_MAX})")]
    Elements,
    /// The request has a field that is not in this build's schema.
    #[error("`{path}` {UNKNOWN_FIELD}")]
    UnknownField {
        /// The path of the field, which ends with its number, such as `messages[1].timing.99`.
        path: String,
    },
    /// The request's elements cannot be counted, because its framing is invalid.
    #[error("cannot decode the request: a field is truncated, nested too deeply, or has an unexpected wire type")]
    Framing,
    /// The request is not a valid protobuf message of the expected type.
    #[error("cannot decode the request: {0}")]
    Decode(#[from] prost::DecodeError),
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Status {
        match &error {
            RequestError::UnknownField { path } => {
                Failure::new(ErrorReason::UnknownField, &error).with_violation(path, UNKNOWN_FIELD).into()
            }
            _ => ErrorReason::InvalidRequest.status(error),
        }
    }
}

/// Decodes a message. Its `bytes` fields share the input buffer.
///
/// For request types, this allocates at most [`ELEMENTS_MAX`] elements. Responses are not limited, because the caller
/// controls their size.
pub fn decode<M: Message + Name + Default>(bytes: Bytes) -> Result<M, RequestError> {
    // Each element takes at least one byte, so a request of at most `ELEMENTS_MAX` bytes cannot have too many elements.
    let is_small = bytes.len() <= ELEMENTS_MAX;
    let is_strict = M::PACKAGE == "dwell.v1";
    if (is_strict || !is_small)
        && let Some(shape) = REQUESTS.get(M::PACKAGE, M::NAME)
        && let Err(error) = REQUESTS.check(shape, &bytes, &mut Scan { elements_left: ELEMENTS_MAX, is_strict }, 0)
    {
        if is_small && !matches!(error, RequestError::UnknownField { .. }) {
            // Prefer the decoder's error, which names the malformed field.
            M::decode(bytes)?;
        }
        return Err(error);
    }
    Ok(M::decode(bytes)?)
}

/// A protobuf codec that decodes with [`decode`].
#[derive(Debug)]
pub struct RequestCodec<E, D>(PhantomData<(E, D)>);

impl<E, D> Default for RequestCodec<E, D> {
    fn default() -> RequestCodec<E, D> {
        RequestCodec(PhantomData)
    }
}

impl<E, D> Codec for RequestCodec<E, D>
where
    E: Message + Send + 'static,
    D: Message + Name + Default + Send + 'static,
{
    type Encode = E;
    type Decode = D;
    type Encoder = MessageEncoder<E>;
    type Decoder = RequestDecoder<D>;

    fn encoder(&mut self) -> MessageEncoder<E> {
        MessageEncoder(PhantomData)
    }

    fn decoder(&mut self) -> RequestDecoder<D> {
        RequestDecoder(PhantomData)
    }
}

/// The encoder used by [`RequestCodec`].
pub struct MessageEncoder<E>(PhantomData<E>);

impl<E: Message> Encoder for MessageEncoder<E> {
    type Item = E;
    type Error = Status;

    /// Encodes `item`. Unlike tonic's encoder, this method reserves space first, because growing the buffer would copy
    /// the message bodies that were already written.
    fn encode(&mut self, item: E, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(item.encoded_len());
        item.encode_raw(buffer);
        Ok(())
    }
}

/// The decoder used by [`RequestCodec`].
pub struct RequestDecoder<D>(PhantomData<D>);

impl<D: Message + Name + Default + 'static> Decoder for RequestDecoder<D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        let bytes = buffer.copy_to_bytes(buffer.remaining());
        Ok(Some(decode(bytes)?))
    }
}

/// The state of one pass over a request.
struct Scan {
    elements_left: usize,
    is_strict: bool,
}

/// An index of the protobuf fields.
struct Shapes {
    /// For each message type, the fields, indexed by field number.
    messages: Vec<Vec<Option<FieldShape>>>,
    /// The index in `messages` of each request type, keyed by package and name.
    requests: BTreeMap<String, BTreeMap<String, usize>>,
}

struct FieldShape {
    name: String,
    is_repeated: bool,
    content: Content,
}

#[derive(Clone, Copy)]
enum Content {
    /// A nested message, as an index into [`Shapes::messages`].
    Message(usize),
    /// A `string` or `bytes` field.
    Opaque,
    /// Numeric values. Repeated values are packed, and each occupies at least one byte.
    Numbers,
}

static REQUESTS: LazyLock<Shapes> = LazyLock::new(|| {
    let files = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET);
    // Decoding cannot fail, because the build script encodes the descriptors and a test verifies them.
    Shapes::new(&files.unwrap_or_default())
});

impl Shapes {
    fn new(files: &FileDescriptorSet) -> Shapes {
        let mut types = BTreeMap::new();
        for file in &files.file {
            collect(&format!(".{}", file.package()), &file.message_type, &mut types);
        }
        let places: BTreeMap<&str, usize> = types.keys().map(String::as_str).zip(0..).collect();
        let shape = |message: &DescriptorProto| {
            let last = message.field.iter().map(|field| field.number()).max().unwrap_or(0);
            let fields = (0..=last).map(|number| {
                let field = message.field.iter().find(|field| field.number() == number)?;
                let is_repeated = field.label() == Label::Repeated;
                let content = match field.r#type() {
                    Type::Message => Content::Message(*places.get(field.type_name())?),
                    Type::String | Type::Bytes => Content::Opaque,
                    _ => Content::Numbers,
                };
                Some(FieldShape { name: field.name().to_owned(), is_repeated, content })
            });
            fields.collect()
        };
        let methods = files.file.iter().flat_map(|file| &file.service).flat_map(|service| &service.method);
        let mut requests: BTreeMap<String, BTreeMap<String, usize>> = BTreeMap::new();
        for request in methods.map(MethodDescriptorProto::input_type) {
            if let Some((package, name)) = request.trim_start_matches('.').rsplit_once('.')
                && let Some(place) = places.get(request)
            {
                requests.entry(package.to_owned()).or_default().insert(name.to_owned(), *place);
            }
        }
        Shapes { messages: types.values().map(|message| shape(message)).collect(), requests }
    }

    fn get(&self, package: &str, name: &str) -> Option<usize> {
        self.requests.get(package)?.get(name).copied()
    }

    /// Counts the elements of an encoded message's repeated fields, and looks for unknown fields.
    ///
    /// Fails if any part of the input cannot be parsed. If this function stopped silently instead, the decoder might
    /// read further and allocate elements that were never counted.
    fn check(&self, shape: usize, message: &[u8], scan: &mut Scan, depth: usize) -> Result<(), RequestError> {
        let fields = self.messages.get(shape).filter(|_| depth < DEPTH_MAX).ok_or(RequestError::Framing)?;
        let mut bytes = message;
        while bytes.has_remaining() {
            let (number, wire_type, content) = next_field(&mut bytes)?;
            let field = match fields.get(number as usize) {
                Some(Some(field)) => field,
                _ if scan.is_strict => return Err(RequestError::UnknownField { path: number.to_string() }),
                _ => continue,
            };
            if field.is_repeated {
                let elements = match field.content {
                    Content::Numbers if wire_type == WireType::LengthDelimited => content.len(),
                    _ => 1,
                };
                scan.elements_left = scan.elements_left.checked_sub(elements).ok_or(RequestError::Elements)?;
            }
            if let Content::Message(inner) = field.content {
                if wire_type != WireType::LengthDelimited {
                    return Err(RequestError::Framing);
                }
                let read = &message[..message.len() - bytes.len()];
                self.check(inner, content, scan, depth + 1).map_err(|error| field.locate(error, number, read))?;
            }
        }
        Ok(())
    }
}

impl FieldShape {
    /// Prepends this field to the path in `error`. `read` is the enclosing message up to the end of this field.
    #[cold]
    fn locate(&self, error: RequestError, number: u32, mut read: &[u8]) -> RequestError {
        let RequestError::UnknownField { path } = error else { return error };
        let earlier = std::iter::from_fn(|| next_field(&mut read).ok()).filter(|field| field.0 == number).skip(1);
        let index = if self.is_repeated { format!("[{}]", earlier.count()) } else { String::new() };
        RequestError::UnknownField { path: format!("{}{index}.{path}", self.name) }
    }
}

/// Reads a field's number, wire type and content. The content of a varint is empty.
#[inline]
fn next_field<'b>(bytes: &mut &'b [u8]) -> Result<(u32, WireType, &'b [u8]), RequestError> {
    let (number, wire_type) = decode_key(bytes)?;
    let length = match wire_type {
        WireType::Varint => decode_varint(bytes).map(|_| 0)?,
        WireType::SixtyFourBit => 8,
        WireType::ThirtyTwoBit => 4,
        WireType::LengthDelimited => usize::try_from(decode_varint(bytes)?).unwrap_or(usize::MAX),
        // Groups are a proto2 feature that proto3 does not support.
        WireType::StartGroup | WireType::EndGroup => return Err(RequestError::Framing),
    };
    let content = bytes.split_off(..length).ok_or(RequestError::Framing)?;
    Ok((number, wire_type, content))
}

/// Adds `messages` and their nested types to `types`, keyed by fully qualified name with a leading dot.
fn collect<'d>(scope: &str, messages: &'d [DescriptorProto], types: &mut BTreeMap<String, &'d DescriptorProto>) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        collect(&name, &message.nested_type, types);
        types.insert(name, message);
    }
}

#[cfg(test)]
mod tests {
    use dwell_test_support::decoding::{Bound, decode_within};

    use super::*;
    use crate::v1::{Message as Content, PublishMessage, PublishRequest, TransactRequest};

    const REQUEST_BYTES: usize = 32 << 20;

    fn request(messages: usize, headers: usize) -> PublishRequest {
        let headers = (0..headers).map(|number| (number.to_string(), String::new())).collect();
        let content = Content { headers, ..Content::default() };
        let message = PublishMessage { message: Some(content), ..PublishMessage::default() };
        PublishRequest { messages: vec![message; messages], ..PublishRequest::default() }
    }

    #[test]
    fn a_request_of_empty_elements_takes_no_memory() {
        // Parse the descriptors now, so that their one-time allocations do not count toward the memory bound.
        LazyLock::force(&REQUESTS);
        // Each pair of bytes encodes one empty element of `PublishRequest.messages`.
        let messages = Bytes::from([0x12, 0x00].repeat(REQUEST_BYTES / 2));
        let refused = decode_within(messages.len(), Bound::times(0), || decode::<PublishRequest>(messages.clone()));
        assert!(matches!(refused, Ok(Err(RequestError::Elements))));

        let most = messages.slice(..2 * ELEMENTS_MAX);
        let elements = size_of::<PublishMessage>() * ELEMENTS_MAX;
        // While a vector reallocates, it briefly uses three times as much memory as its contents.
        let bound = Bound { multiple: 0, constant: 3 * elements };
        let decoded = decode_within(most.len(), bound, || decode::<PublishRequest>(most.clone()));
        assert_eq!(decoded.unwrap().unwrap().messages.len(), ELEMENTS_MAX);
    }

    #[test]
    fn elements_of_inner_messages_are_counted() {
        let fits = request(1000, 256);
        assert_eq!(decode::<PublishRequest>(fits.encode_to_vec().into()).unwrap(), fits);
        let too_many = request(1000, 262);
        assert!(matches!(decode::<PublishRequest>(too_many.encode_to_vec().into()), Err(RequestError::Elements)));
        let transaction = TransactRequest { messages: too_many.messages, ..TransactRequest::default() };
        assert!(matches!(decode::<TransactRequest>(transaction.encode_to_vec().into()), Err(RequestError::Elements)));
    }

    #[test]
    fn a_large_request_that_cannot_be_counted_is_not_decoded() {
        let valid = request(1000, 100).encode_to_vec();
        let group = &[0x7b, 0x7c][..];
        let wrong_wire_type = &[0x10, 0x00];
        let truncated = &[0x12, 0x02, 0x0a, 0x05];
        for prefix in [group, wrong_wire_type, truncated] {
            let decoded = decode::<PublishRequest>([prefix, &valid].concat().into());
            assert!(matches!(decoded, Err(RequestError::Framing)), "{prefix:?}");
        }
    }

    #[test]
    fn all_requests_are_known() {
        let files = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap();
        let shapes = Shapes::new(&files);
        for method in files.file.iter().flat_map(|file| &file.service).flat_map(|service| &service.method) {
            let (package, name) = method.input_type()[1..].rsplit_once('.').unwrap();
            assert!(shapes.get(package, name).is_some(), "{}", method.input_type());
        }
        assert_eq!(REQUESTS.messages.len(), shapes.messages.len());
    }

    #[test]
    fn malformed_requests_name_the_field() {
        let error = decode::<PublishRequest>(Bytes::from_static(&[0x12, 0x05, 0x01])).unwrap_err();
        assert!(matches!(error, RequestError::Decode(_)));
    }

    #[test]
    fn unknown_fields_are_rejected_only_in_the_client_api() {
        let field_99 = [0x98, 0x06, 0x00];
        for (prefix, expected) in [(&[][..], "99"), (&[0x12, 0x00, 0x12, 0x03], "messages[1].99")] {
            let decoded = decode::<PublishRequest>([prefix, &field_99].concat().into());
            assert!(matches!(decoded, Err(RequestError::UnknownField { path }) if path == expected));
        }
        let large = Bytes::from(field_99.repeat(ELEMENTS_MAX));
        assert!(decode::<crate::v1::PublishResponse>(large.clone()).is_ok());
        assert!(decode::<crate::peer::AppendRequest>(large.clone()).is_ok());
        assert!(decode::<crate::externalscaler::ScaledObjectRef>(large).is_ok());
    }
}
