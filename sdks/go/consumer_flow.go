package dwell

import pb "dwell.example/dwell/dwellv1"

// flow is the client's view of the deliveries that the server may send on one stream.
//
// In on-demand mode, the server sends one message per unit of demand. Demand cannot be withdrawn, so a consumer whose
// callers have all left is paused instead. Otherwise, it would spend the queue's rate limit on messages that it returns.
type flow struct {
	onDemand bool
	demand   int  // requested but not yet delivered
	idle     bool // there is demand, but no caller
	paused   bool
	window   demandWindow
}

// requests returns the requests that make the server send up to wanted more messages, and records them as sent.
func (f *flow) requests(wanted, prefetch int, stopped bool) (requests []*pb.ConsumeRequest) {
	f.idle = f.idle && wanted <= 0
	if pause := stopped || f.idle; pause != f.paused {
		f.paused = pause
		credit := &pb.SetCredit{Credit: uint32(prefetch), Pause: pause}
		if stopped {
			credit.Credit = 1 // for servers that ignore Pause
		}
		requests = append(requests, &pb.ConsumeRequest{Request: &pb.ConsumeRequest_Credit{Credit: credit}})
	}
	if count := min(wanted, prefetch, f.window.size()) - f.demand; f.onDemand && !f.paused && count > 0 {
		f.demand += count
		requests = append(requests, &pb.ConsumeRequest{Request: &pb.ConsumeRequest_Demand{Demand: &pb.Demand{Count: uint32(count)}}})
	}
	return requests
}
