package dwelltest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

type worker struct {
	queue string
	run   func(context.Context) error
	done  chan struct{}
}

// workerGroup is the set of workers that run during one advance.
type workerGroup struct {
	workers  []worker
	failures chan error
}

// startWorkers runs the workers until ctx ends. If one fails, it records the error and then calls abort.
func startWorkers(ctx context.Context, workers []worker, abort func()) *workerGroup {
	group := &workerGroup{failures: make(chan error, len(workers))}
	for _, w := range workers {
		w.done = make(chan struct{})
		group.workers = append(group.workers, w)
		go func() {
			defer close(w.done)
			if err := w.runUntilStopped(ctx); err != nil {
				group.failures <- fmt.Errorf("the worker of queue %q failed: %w", w.queue, err)
				abort()
			}
		}()
	}
	return group
}

func (w worker) runUntilStopped(ctx context.Context) error {
	err := w.run(ctx)
	switch {
	case ctx.Err() == nil:
		return cmp.Or(err, errors.New("it returned before its context ended"))
	case errors.Is(err, context.Canceled):
		return nil
	}
	return err
}

// failure returns the first error of a worker, or nil if there has been none so far.
func (g *workerGroup) failure() error {
	select {
	case err := <-g.failures:
		return err
	default:
		return nil
	}
}

// wait waits for workers whose context has ended, and returns the first error.
func (g *workerGroup) wait(timeout time.Duration) error {
	deadline := time.After(timeout)
	for _, w := range g.workers {
		select {
		case <-w.done:
		case <-deadline:
			return fmt.Errorf("the worker of queue %q did not stop within %v; check its handlers, or raise the Timeout", w.queue, timeout)
		}
	}
	return g.failure()
}
