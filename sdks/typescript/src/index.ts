export type {
  CalendarInfo,
  CalendarOptions,
  CalendarPreview,
  CalendarPreviewOptions,
  Opening,
} from "./calendar.js";
export { Calendar } from "./calendar.js";
export type { CalendarDefinition, DateEntry, DatePeriod, Weekday, WeeklyPeriod } from "./calendar-definition.js";
export { Client, connect } from "./client.js";
export type { ConnectOptions, Logger } from "./config.js";
export { type ConsumeOptions, Consumer } from "./consume/consumer.js";
export { type FailureOptions, Reject } from "./consume/failure.js";
export type { Handler, Middleware } from "./consume/handler.js";
export { Message, type NackOptions } from "./consume/message.js";
export type { ReceiveOptions } from "./consume/receive.js";
export type { WorkerEvents, WorkerOptions } from "./consume/worker.js";
export { Retry, runUntilSignal, Snooze, Worker } from "./consume/worker.js";
export { type Death, MessageContent } from "./content.js";
export * from "./errors.js";
export { type BindOptions, Exchange, type ExchangeOptions, type ExchangePublishOptions } from "./exchange.js";
export type { ErrorGroup, ErrorGroupOptions, ErrorGroups, JobHistory, JobStage, LastFailure } from "./failures.js";
export type { Backoff, PushSettings, RateLimit } from "./generated/settings.js";
export type { History, HistoryEvent, MessageRef, Mutation, Outcome } from "./inventory.js";
export { type Handlers, Jobs } from "./jobs.js";
export type { DueTime, Filter, MatchingOptions, Progress } from "./matching.js";
export { type Execute, Outbox, OutboxExchange, OutboxJobs, type OutboxOptions, OutboxQueue } from "./outbox/outbox.js";
export type { ListOptions } from "./pages.js";
export { PublishAllError } from "./publish/bulk.js";
export type { CalendarTiming, Handle, MessageOptions, Published, PublishOptions } from "./publish/outgoing.js";
export type {
  DeclareOptions,
  DeleteOptions,
  Forecast,
  MoveOptions,
  RecallOptions,
  RequestOptions,
  RescheduleOptions,
} from "./queue.js";
export { Queue } from "./queue.js";
export type { QueueInfo } from "./queue-info.js";
export { type DeclaredSchedule, type Recurrence, Schedule, type ScheduleOptions } from "./schedule.js";
export type { Firing, ScheduleInfo } from "./schedule-info.js";
export type { SearchOptions, SearchResult } from "./search.js";
export type { QueueSettings } from "./settings.js";
export { type BrowseOptions, StoredMessage } from "./stored.js";
export type { Duration } from "./time.js";
export { Transaction } from "./transaction.js";
export type { CallOptions } from "./transport/transport.js";
