import { connect, type Queue } from "dwell-client";
import { QueuesService } from "dwell-client/api";
import { TestServer } from "dwell-client/testing";

export const queue: Queue<number> = connect().queue("jobs");
export const path: string = QueuesService.listQueues.path;
export const server: Promise<TestServer> = TestServer.start();
// @ts-expect-error The declarations must not degrade to `any`.
queue.publish("text");
