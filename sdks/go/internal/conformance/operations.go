package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"

	"dwell.example/dwell"
	pb "dwell.example/dwell/dwellv1"
)

// runner holds the state of one scenario.
type runner struct {
	clients sync.Map
	named   sync.Map // messages, consumers, handles and workers
}

func load[T any](values *sync.Map, name string) T {
	value, _ := values.Load(name)
	return value.(T)
}

func (r *runner) do(a arguments) (any, error) {
	ctx, operation, clientName, as := context.Background(), a.text("do"), cmp.Or(a.text("client"), "client"), a.text("as")
	kind, method, _ := strings.Cut(operation, ".")
	switch kind {
	case "reset":
		var errs []error
		for _, client := range r.clients.Range {
			errs = append(errs, client.(*dwell.Client).Close())
		}
		r.clients.Clear()
		r.named.Clear()
		return nil, errors.Join(errs...)
	case "connect":
		follow := take[*bool](a, "follow_leader")
		client, err := dwell.Connect(dwell.Config{
			Servers: take[[]string](a, "servers"), User: a.text("user"), Password: dwell.NewSecret(a.text("password")),
			TokenFile: a.text("token_file"), Timeout: a.duration("timeout"), DisableFollowLeader: follow != nil && !*follow,
			Namespace: a.text("namespace"),
			// Scenarios cause failures on purpose, so warnings are expected.
			Logger: slog.New(slog.DiscardHandler),
		})
		if err == nil {
			r.clients.Store(clientName, client)
		}
		return nil, err
	case "consumer":
		return r.consumer(ctx, load[*dwell.Consumer](&r.named, a.text(kind)), method, as, a)
	case "message":
		return nil, settle(ctx, load[*dwell.Message](&r.named, a.text(kind)), method, a)
	case "outbox":
		return outbox(ctx, method, a)
	}
	client := load[*dwell.Client](&r.clients, clientName)
	switch kind {
	case "close":
		return nil, client.Close()
	case "client":
		return clientCall(ctx, client, method, a)
	case "calendar":
		return calendar(ctx, client.Calendar(a.text(kind)), method, a)
	case "job":
		p, err := client.Queue(a.text("queue")).PublishJob(ctx, a.job(), a.publishOptions()...)
		return r.published(p, as), err
	case "queue":
		return r.queue(ctx, client.Queue(a.text(kind)), method, as, a)
	case "exchange":
		return r.exchange(ctx, client.Exchange(a.text(kind)), method, as, a)
	case "transaction":
		return r.transaction(ctx, client, a)
	case "schedule":
		return schedule(ctx, client.Schedule(a.text(kind)), method, a)
	case "user":
		return nil, user(ctx, pb.NewUsersClient(client.Conn()), a.text(kind), method, a)
	case "worker":
		return r.worker(ctx, client, a.text(kind), method, a)
	}
	return nil, unsupported(operation)
}

func unsupported(operation string) error { return fmt.Errorf("unsupported operation %q", operation) }

func (r *runner) queue(ctx context.Context, q *dwell.Queue, method, as string, a arguments) (any, error) {
	switch method {
	case "declare":
		return nil, q.Declare(ctx, a.queueSettings()...)
	case "update":
		return nil, q.Update(ctx, a.queueSettings()...)
	case "delete":
		if take[bool](a, "if_empty") {
			return q.Delete(ctx, dwell.IfEmpty)
		}
		return q.Delete(ctx)
	case "describe":
		info, err := q.Describe(ctx)
		return queueInfo(info), err
	case "search":
		return searchResult(q.Search(ctx, a.searchOptions()))
	case "publish":
		p, err := q.Publish(ctx, decodeBody(a.text("body")), a.publishOptions()...)
		return r.published(p, as), err
	case "call":
		m, err := q.Call(ctx, decodeBody(a.text("body")), a.duration("timeout"), a.publishOptions()...)
		return r.delivered(m, as), err
	case "publish_all":
		var messages []dwell.Outgoing
		options := a.publishOptions()
		for _, body := range take[[]string](a, "bodies") {
			messages = append(messages, dwell.Outgoing{Body: decodeBody(body), Options: options})
		}
		results, err := q.PublishAll(ctx, messages)
		handles := map[dwell.Handle]bool{}
		for _, result := range results {
			handles[result.Handle] = true
		}
		return len(handles), err
	case "receive":
		m, err := q.Receive(ctx, a.duration("wait"))
		if take[bool](a, "ack") && m != nil {
			err = m.Ack(ctx)
		}
		return r.delivered(m, as), err
	case "consume":
		c, err := q.Consume(ctx, &dwell.ConsumerOptions{Prefetch: take[int](a, "prefetch"), SessionTimeout: a.duration("session_timeout")})
		r.named.Store(as, c)
		return nil, err
	}
	return r.inventory(ctx, q, method, a)
}

func (r *runner) delivered(m *dwell.Message, as string) any {
	if m == nil {
		return nil
	}
	r.named.Store(as, m)
	deaths, headers := []object{}, map[string]string{}
	maps.Copy(headers, m.Headers)
	for _, d := range m.Deaths {
		deaths = append(deaths, object{"queue": d.Queue, "reason": d.Reason, "error": d.Error, "stack_trace": d.StackTrace, "worker": d.Worker})
	}
	return object{
		"body": encodeBody(m.Body), "id": m.ID, "headers": headers, "priority": m.Priority, "content_type": m.ContentType,
		"correlation_id": m.CorrelationID, "reply_to": m.ReplyTo, "group": m.Group, "attempt": m.Attempt,
		"exchange": m.Exchange, "routing_key": m.RoutingKey, "due_at": m.DueAt.UnixMilli(), "deaths": deaths,
	}
}

func (r *runner) consumer(ctx context.Context, c *dwell.Consumer, method, as string, a arguments) (any, error) {
	switch method {
	case "close":
		return nil, c.Close()
	case "next":
		waiting, cancel := context.WithTimeout(ctx, a.duration("timeout"))
		defer cancel()
		m, err := c.Next(waiting)
		if err == context.DeadlineExceeded {
			err = nil
		}
		if take[bool](a, "ack") && m != nil {
			err = m.Ack(ctx)
		}
		return r.delivered(m, as), err
	}
	return nil, unsupported(method)
}

func settle(ctx context.Context, m *dwell.Message, method string, a arguments) error {
	switch method {
	case "ack":
		return m.Ack(ctx)
	case "nack":
		if a["delay"] != nil {
			return m.NackAfter(ctx, a.duration("delay"), a.failure())
		}
		return m.Nack(ctx, a.failure())
	case "reject":
		return m.Reject(ctx, a.failure())
	case "requeue":
		return m.Requeue(ctx)
	case "snooze":
		return m.Snooze(ctx, a.duration("delay"))
	case "reply":
		return m.Reply(ctx, decodeBody(a.text("body")))
	case "cancelled":
		ctx, cancel := m.Context(ctx)
		defer cancel()
		<-ctx.Done()
		return nil
	}
	return unsupported(method)
}

func schedule(ctx context.Context, s *dwell.Schedule, method string, a arguments) (any, error) {
	switch method {
	case "declare":
		// Read first, because the publish options have an argument with the same name.
		calendar := a.text("calendar")
		return nil, s.Declare(ctx, dwell.ScheduleDefinition{
			Cron: a.text("cron"), TimeZone: a.text("time_zone"), Every: a.duration("every"), Queue: a.text("to"),
			Body: decodeBody(a.text("body")), Version: take[uint32](a, "version"), Options: a.publishOptions(),
			Calendar: calendar,
		})
	case "describe":
		info, err := s.Describe(ctx)
		return scheduleInfo(info), err
	case "pause":
		return nil, s.Pause(ctx)
	case "resume":
		return nil, s.Resume(ctx)
	case "trigger":
		firing, err := s.Trigger(ctx)
		return object{"outcome": firing.Outcome}, err
	case "delete":
		return nil, s.Delete(ctx)
	}
	return nil, unsupported(method)
}

func user(ctx context.Context, users pb.UsersClient, name, method string, a arguments) (err error) {
	permission := &pb.Permission{Read: a.text("read"), Write: a.text("write")}
	switch method {
	case "add":
		_, err = users.AddUser(ctx, &pb.AddUserRequest{User: name, Password: a.text("password"), Permission: permission})
	case "set_permission":
		_, err = users.SetPermission(ctx, &pb.SetPermissionRequest{User: name, Permission: permission})
	case "remove":
		_, err = users.RemoveUser(ctx, &pb.RemoveUserRequest{User: name})
	default:
		err = unsupported(method)
	}
	return err
}
