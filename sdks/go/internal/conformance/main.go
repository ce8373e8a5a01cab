// Command conformance is the runner for the conformance scenarios. See sdks/conformance/README.md for the protocol.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"

	"dwell.example/dwell"
)

var errorNames = map[error]string{
	dwell.ErrNotFound: "NotFound", dwell.ErrAlreadyExists: "AlreadyExists", dwell.ErrInvalidArgument: "InvalidArgument",
	dwell.ErrFailedPrecondition: "FailedPrecondition", dwell.ErrPermissionDenied: "PermissionDenied",
	dwell.ErrUnauthenticated: "Unauthenticated", dwell.ErrResourceExhausted: "ResourceExhausted",
	dwell.ErrQueueFull: "QueueFull", dwell.ErrUnroutable: "Unroutable", dwell.ErrLeaseLost: "LeaseLost",
	dwell.ErrDisplaced: "Displaced", dwell.ErrUnavailable: "Unavailable", dwell.ErrOutcomeUnknown: "OutcomeUnknown",
	dwell.ErrClosed: "Closed", dwell.ErrServer: "ServerError", dwell.ErrNoReply: "NoReply",
}

type object = map[string]any

func main() {
	var r runner
	var writing sync.Mutex
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var args arguments
		if err := input.Decode(&args); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		go func() {
			result := object{"number": take[int](args, "number")}
			if answer, err := r.run(args); err == nil {
				result["answer"] = answer
			} else if known, ok := errors.AsType[*dwell.Error](err); ok {
				result["error"], result["reason"], result["text"] = errorNames[known.Kind], known.Reason, err.Error()
			} else {
				result["error"], result["text"] = "RunnerError", err.Error()
			}
			writing.Lock()
			defer writing.Unlock()
			if err := output.Encode(result); err != nil {
				log.Fatal(err)
			}
		}()
	}
}

func (r *runner) run(args arguments) (answer any, err error) {
	defer func() {
		if value := recover(); value != nil {
			err = fmt.Errorf("%v", value)
		}
	}()
	answer, err = r.do(args)
	for name := range args {
		return nil, fmt.Errorf("unknown argument %q", name)
	}
	return answer, err
}
