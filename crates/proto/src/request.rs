//! Decodes requests with bounded memory use.
//!
//! An empty message takes two bytes on the wire but hundreds in memory, so a request within the size limit could
//! allocate gigabytes before it is validated. To prevent this, the elements of repeated fields are counted in the
//! encoded request first, using the schema in [`FILE_DESCRIPTOR_SET`].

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

use crate::v1::ErrorReason;

/// The encoded descriptors of all files in `proto/`, used for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The maximum total number of elements in a request's repeated fields, including those of nested messages. Valid
/// requests never reach this limit, because the number of messages and headers is limited too.
pub const ELEMENTS_MAX: usize = 1 << 18;

/// The maximum nesting depth. Deeper messages fail to decode.
const DEPTH_MAX: usize = 100;

/// The reason that a request was rejected during decoding.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The request's repeated fields have too many elements.
    #[error("too many elements in the request's repeated fields (limit {ELEMENTS_MAX})")]
    Elements,
    /// The request's elements cannot be counted, because its framing is invalid.
    #[error("cannot decode the request: a field is truncated, nested too deeply, or has an unexpected wire type")]
    Framing,
    /// The request is not a valid protobuf message of the expected type.
    #[error("cannot decode the request: {0}")]
    Decode(#[from] prost::DecodeError),
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Status {
        ErrorReason::InvalidRequest.status(error)
    }
}

/// Decodes a message. Its `bytes` fields share the input buffer.
///
/// For request types, this allocates at most [`ELEMENTS_MAX`] elements. Responses are not limited, because the caller
/// controls their size.
pub fn decode<M: Message + Name + Default>(bytes: Bytes) -> Result<M, RequestError> {
    // Each element takes at least one byte, so a request of at most `ELEMENTS_MAX` bytes cannot have too many elements.
    if bytes.len() > ELEMENTS_MAX
        && let Some(shape) = REQUESTS.get(M::PACKAGE, M::NAME)
    {
        let mut left = ELEMENTS_MAX;
        REQUESTS.count(shape, &bytes, &mut left, 0)?;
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

/// An index of the protobuf fields that are repeated or contain a nested message.
struct Shapes {
    /// For each message type, the fields that are repeated or hold a nested message, keyed by field number.
    messages: Vec<BTreeMap<u32, FieldShape>>,
    /// The index in `messages` of each request type, keyed by package and name.
    requests: BTreeMap<String, BTreeMap<String, usize>>,
}

#[derive(Clone, Copy)]
struct FieldShape {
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
            let fields = message.field.iter().filter_map(|field| {
                let is_repeated = field.label() == Label::Repeated;
                let content = match field.r#type() {
                    Type::Message => Content::Message(*places.get(field.type_name())?),
                    Type::String | Type::Bytes => Content::Opaque,
                    _ => Content::Numbers,
                };
                let matters = is_repeated || matches!(content, Content::Message(_));
                matters.then_some((field.number() as u32, FieldShape { is_repeated, content }))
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

    /// Counts the elements of an encoded message's repeated fields, and deducts them from the remaining budget, `left`.
    ///
    /// Fails if any part of the input cannot be parsed. If this function stopped silently instead, the decoder might
    /// read further and allocate elements that were never counted.
    fn count(&self, shape: usize, mut bytes: &[u8], left: &mut usize, depth: usize) -> Result<(), RequestError> {
        let fields = self.messages.get(shape).filter(|_| depth < DEPTH_MAX).ok_or(RequestError::Framing)?;
        while bytes.has_remaining() {
            let (number, wire_type) = decode_key(&mut bytes)?;
            let length = match wire_type {
                WireType::Varint => decode_varint(&mut bytes).map(|_| 0)?,
                WireType::SixtyFourBit => 8,
                WireType::ThirtyTwoBit => 4,
                WireType::LengthDelimited => usize::try_from(decode_varint(&mut bytes)?).unwrap_or(usize::MAX),
                // Groups are a proto2 feature that proto3 does not support.
                WireType::StartGroup | WireType::EndGroup => return Err(RequestError::Framing),
            };
            let content = bytes.split_off(..length).ok_or(RequestError::Framing)?;
            let Some(field) = fields.get(&number) else { continue };
            if field.is_repeated {
                let elements = match field.content {
                    Content::Numbers if wire_type == WireType::LengthDelimited => content.len(),
                    _ => 1,
                };
                *left = left.checked_sub(elements).ok_or(RequestError::Elements)?;
            }
            if let Content::Message(inner) = field.content {
                if wire_type != WireType::LengthDelimited {
                    return Err(RequestError::Framing);
                }
                self.count(inner, content, left, depth + 1)?;
            }
        }
        Ok(())
    }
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
        let (group, wrong_wire_type, truncated) = (&[0x7b, 0x7c][..], &[0x10, 0x00], &[0x12, 0x02, 0x0a, 0x05]);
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
}
