import assert from "node:assert/strict";
import { test } from "node:test";
import { AlreadyExists, FailedPrecondition, NotFound, type WeeklyPeriod } from "dwell-client";
import { useServer } from "./support.js";

const namespace = useServer();

const DAY_MS = 86_400_000;
const weekly: WeeklyPeriod[] = [
  {
    days: ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"],
    start: "09:00",
    end: "17:00",
  },
];

test("a calendar is declared, previewed, updated and deleted", async () => {
  const { client } = await namespace();
  const year = new Date().getUTCFullYear() + 1;
  const at = (time: string) => new Date(`${year}-01-${time}`);
  const dates = [{ date: `${year}-01-01`, periods: [{ start: "09:00", end: "12:00" }], name: "New Year" }];
  const definition = { timeZone: "Europe/Berlin", weekly, dates, lastYearCovered: year };
  const office = await client.calendar("office").declare(definition);
  assert.deepEqual((await office.describe()).definition, definition);

  assert.deepEqual(await office.preview({ startAt: at("01T00:00Z"), workingTime: "4h" }), {
    open: false,
    openings: [{ start: at("01T09:00+01:00"), end: at("01T12:00+01:00") }],
    dueAt: at("02T10:00+01:00"),
    warnings: [],
  });
  const { dueAt } = await office.preview({ startAt: at("01T00:00Z"), workingDays: 2, timeZone: "Asia/Tokyo" });
  assert.deepEqual(dueAt, at("03T09:00+09:00"));

  await assert.rejects(office.declare({ weekly }), AlreadyExists);
  await assert.rejects(office.declare({ weekly, holidays: [] } as never), /unknown option `holidays`/);
  await office.declare({ weekly, version: 1 });
  await office.delete();
  await assert.rejects(office.describe(), NotFound);
});

test("a queue reports when its calendar opens or its pause ends", async () => {
  const testNamespace = await namespace();
  const { client } = testNamespace;
  const nowMs = (await testNamespace.now()).getTime();
  const dates = [0, 1, 2].map((days) => ({ date: new Date(nowMs + days * DAY_MS).toISOString().slice(0, 10) }));
  const holidays = await client.calendar("holidays").declare({ weekly, dates });
  const queue = await client.queue("texts").declare({ calendar: holidays.name });
  const { status, opensAt } = await queue.describe();
  assert.deepEqual([status, opensAt], ["closed", (await holidays.preview()).dueAt]);
  await assert.rejects(holidays.delete(), FailedPrecondition);

  const pausedUntil = new Date(nowMs + DAY_MS);
  await queue.update({ calendar: null, pausedUntil });
  assert.deepEqual((await queue.describe()).opensAt, pausedUntil);
});
