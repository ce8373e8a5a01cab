export { Client, connect } from "./client.js";
export type { ConnectOptions, Logger } from "./config.js";
export { type ConsumeOptions, Consumer } from "./consume/consumer.js";
export { type FailureOptions, Reject } from "./consume/failure.js";
export { type Death, Message, type NackOptions } from "./consume/message.js";
export type { ReceiveOptions } from "./consume/receive.js";
export type { Handler, WorkerEvents, WorkerOptions } from "./consume/worker.js";
export { Retry, runUntilSignal, Snooze, Worker } from "./consume/worker.js";
export * from "./errors.js";
export type { Backoff, RateLimit } from "./generated/settings.js";
export type { History, HistoryEvent, MessageRef, Mutation, Outcome } from "./inventory.js";
export { PublishAllError } from "./publish/bulk.js";
export type { Handle, MessageOptions, Published } from "./publish/outgoing.js";
export type {
  DeclareOptions,
  DeleteOptions,
  Forecast,
  PublishOptions,
  QueueInfo,
  RecallOptions,
  RescheduleOptions,
} from "./queue.js";
export { Queue } from "./queue.js";
export { type DeclaredSchedule, type Recurrence, Schedule, type ScheduleOptions, type Triggered } from "./schedule.js";
export type { QueueSettings } from "./settings.js";
export type { Duration } from "./time.js";
export type { CallOptions } from "./transport/transport.js";
