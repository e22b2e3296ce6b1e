/** The calls that carry a batch of items, and return one result for each. */
import { create, type DescMessage, type DescMethodUnary, type Message, type MessageShape } from "@bufbuild/protobuf";
import type { UnaryResponse } from "@connectrpc/connect";
import { CarillonError, elsewhere, proxyStatus } from "./errors.js";
import type { ItemError } from "./gen/carillon/v1/errors_pb.js";
import { ExchangeResponseSchema } from "./gen/carillon/v1/exchange_service_pb.js";
import * as jobs from "./gen/carillon/v1/job_service_pb.js";
import * as journals from "./gen/carillon/v1/journal_service_pb.js";
import * as workers from "./gen/carillon/v1/worker_service_pb.js";
import { FailedSequences } from "./sequence.js";

type BatchRequest = jobs.BatchCreateJobsRequest | workers.HeartbeatRequest | workers.CompleteRequest | journals.RecordJournalRequest;
type BatchResponse = jobs.BatchCreateJobsResponse | workers.HeartbeatResponse | workers.CompleteResponse | journals.RecordJournalResponse;

const methods = [
  jobs.JobService.method.batchCreateJobs,
  workers.WorkerService.method.heartbeat,
  workers.WorkerService.method.complete,
  journals.JournalService.method.recordJournal,
];

const requestTypes = new Set<string>(methods.map(({ input }) => input.typeName));
const responseTypes = new Set<string>([ExchangeResponseSchema.typeName, ...methods.map(({ output }) => output.typeName)]);

const isBatch = (request: Message): request is BatchRequest => requestTypes.has(request.$typeName);

const emptyItem = () => create(jobs.CreateJobRequestSchema);

function resultsOf(response: Message): BatchResponse["results"][number][] {
  return responseTypes.has(response.$typeName) ? (response as BatchResponse).results : [];
}

/** Reports whether the node could not get some of a batch's items to their shards. */
export function hasUnavailableItem(response: Message): boolean {
  return itemErrors(response).some((error) => elsewhere(CarillonError.fromItem(error)));
}

/** Returns the errors of a batch's failed items. */
export function itemErrors(response: Message): ItemError[] {
  return resultsOf(response).flatMap((item) => ("result" in item ? item.result.case === "error" && item.result.value : item.error) || []);
}

/**
 * Sends a request. If it is a batch that a proxy refuses as too large, it is sent in parts, and an item that is too large by itself
 * gets the error as its result. If a part fails in another way, the whole call does. Parts are sent one at a time, without the
 * jobs of sequences that failed in an earlier part.
 */
export function sendSplitting<I extends DescMessage, O extends DescMessage>(
  method: DescMethodUnary<I, O>,
  request: MessageShape<I>,
  send: (request: MessageShape<I>) => Promise<UnaryResponse<I, O>>,
): Promise<UnaryResponse<I, O>> {
  const batch: Message = request;
  if (!isBatch(batch) || batch.items.length === 0) {
    return send(request);
  }
  const sequences = new FailedSequences();
  const sendRange = async (from: number, to: number): Promise<UnaryResponse<I, O>> => {
    const items = batch.items.slice(from, to);
    const withheld = items.map((item) => sequences.has(item));
    const response = await sendOrSplit(from, items, withheld);
    sequences.record(items, withheld, response.message);
    return response;
  };
  const sendOrSplit = async (from: number, items: Message[], withheld: boolean[]): Promise<UnaryResponse<I, O>> => {
    // The server identifies a keyless job by its index. Empty items, which it rejects one by one, keep that index the same.
    const keyless = items.some((item) => "idempotencyKey" in item && !item.idempotencyKey);
    const padding = Array.from({ length: keyless ? from : 0 }, emptyItem);
    try {
      const response = await send({ ...request, items: [...padding, ...items.map((item, i) => (withheld[i] ? emptyItem() : item))] });
      resultsOf(response.message).splice(0, padding.length);
      return response;
    } catch (thrown) {
      const failed = CarillonError.from(thrown);
      if (proxyStatus(failed.cause) !== 413) {
        throw Object.assign(failed, { notApplied: failed.notApplied && from === 0 });
      }
      if (items.length === 1) {
        return rejection(method, items[0]!, failed.message);
      }
    }
    const to = from + items.length;
    const middle = (from + to) >> 1;
    const response = await sendRange(from, middle);
    resultsOf(response.message).push(...resultsOf((await sendRange(middle, to)).message));
    return response;
  };
  return sendRange(0, batch.items.length);
}

/** Builds the response that rejects a batch's only item. */
function rejection<I extends DescMessage, O extends DescMessage>(method: DescMethodUnary<I, O>, item: Message, why: string): UnaryResponse<I, O> {
  const error = { code: "invalid_argument", message: why };
  // Each kind of result takes the fields that it has.
  const result = { executionId: "executionId" in item ? item.executionId : "", error, result: { case: "error", value: error } };
  const message = create(method.output, { results: [result] } as never);
  return { stream: false, service: method.parent, method, header: new Headers(), trailer: new Headers(), message };
}
