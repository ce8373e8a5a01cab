package dwell

import (
	"cmp"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "dwell.example/dwell/dwellv1"
	"dwell.example/dwell/internal/names"
)

var kinds = map[codes.Code]error{
	codes.NotFound:           ErrNotFound,
	codes.AlreadyExists:      ErrAlreadyExists,
	codes.InvalidArgument:    ErrInvalidArgument,
	codes.OutOfRange:         ErrInvalidArgument,
	codes.FailedPrecondition: ErrFailedPrecondition,
	codes.Aborted:            ErrFailedPrecondition,
	codes.PermissionDenied:   ErrPermissionDenied,
	codes.Unauthenticated:    ErrUnauthenticated,
	codes.ResourceExhausted:  ErrResourceExhausted,
}

// narrowerKinds lets a refused transaction also match the error of the equivalent publish or ack.
var narrowerKinds = map[pb.ErrorReason]error{
	pb.ErrorReason_ERROR_REASON_QUEUE_FULL: ErrQueueFull,
	pb.ErrorReason_ERROR_REASON_UNROUTABLE: ErrUnroutable,
	pb.ErrorReason_ERROR_REASON_LEASE_LOST: ErrLeaseLost,
}

// rejection converts a status that is not transient to an Error.
func rejection(s *status.Status) *Error {
	err := &Error{Kind: cmp.Or(kinds[s.Code()], ErrServer), Message: s.Message(), status: s}
	for _, detail := range s.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			err.Reason, err.Metadata = detail.Reason, detail.Metadata
		case *errdetails.BadRequest:
			explainViolations(err, detail.FieldViolations)
		}
	}
	if s.Code() == codes.Unimplemented && err.reason() != pb.ErrorReason_ERROR_REASON_PEER_PORT {
		err.Message = "the server does not support this call; upgrade all nodes"
	}
	return err.because(narrowerKinds[err.reason()])
}

// streamedRejection converts an error that was reported within a stream.
func streamedRejection(f *pb.Failure) *Error {
	err := rejection(status.New(codes.Code(f.Code), f.Message))
	err.Reason, err.Metadata = strings.ToUpper(enumName(f.Reason, "ERROR_REASON_")), f.Metadata
	explainViolations(err, f.FieldViolations)
	return err
}

func (e *Error) reason() pb.ErrorReason {
	return pb.ErrorReason(pb.ErrorReason_value["ERROR_REASON_"+e.Reason])
}

type violation interface {
	GetField() string
	GetDescription() string
}

func explainViolations[V violation](err *Error, violations []V) {
	var problems []string
	for _, v := range violations {
		problems = append(problems, optionName(v.GetField())+" "+v.GetDescription())
	}
	err.Message = cmp.Or(strings.Join(problems, "; "), err.Message)
}

// irregularOptions lists the fields whose option does not have the field's name.
var irregularOptions = map[string]string{
	"message_id": "ID", "credit": "Prefetch", "expression": "Cron",
	"action": "OnConflict", "history": "RecordHistory", "failed": "KeepFailed/DiscardFailed",
	"backoff": "FixedBackoff/ExponentialBackoff", "base_ms": "base", "cap_ms": "limit", "horizons_ms": "within",
	"states": "State",
}

// optionName returns the option that sets a request field, such as Delay for messages[0].timing.delay_ms.
func optionName(path string) string {
	var options []string
	for field := range strings.SplitSeq(path, ".") {
		field, _, _ = strings.Cut(field, "[")
		options = append(options, cmp.Or(irregularOptions[field], names.Go(field)))
	}
	if len(options) > 2 && options[0] == "Settings" {
		return strings.Join(options[1:], ": ")
	}
	return options[len(options)-1]
}

// isTransient reports whether a status indicates a node or network failure rather than a problem with the request.
func isTransient(s *status.Status) bool {
	switch s.Code() {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.Unknown, codes.Internal:
		return true
	}
	return false
}

// encodingError returns an Error if gRPC failed with err because it cannot encode the request, and otherwise nil. The
// status alone does not distinguish this from a broken connection.
func encodingError(err error, request any) error {
	if message, ok := request.(proto.Message); ok && status.Code(err) == codes.Internal {
		if _, err := proto.Marshal(message); err != nil {
			return newError(ErrInvalidArgument, "%v", err)
		}
	}
	return nil
}
