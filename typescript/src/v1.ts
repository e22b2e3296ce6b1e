/** The messages, enums and services of the API, as they are generated from proto/carillon/v1. */
export * from "./gen/carillon/v1/access_service_pb.js";
export * from "./gen/carillon/v1/activity_service_pb.js";
export * from "./gen/carillon/v1/audit_service_pb.js";
export * from "./gen/carillon/v1/backlog_service_pb.js";
export * from "./gen/carillon/v1/cluster_service_pb.js";
export * from "./gen/carillon/v1/errors_pb.js";
export * from "./gen/carillon/v1/execution_pb.js";
export * from "./gen/carillon/v1/execution_service_pb.js";
export * from "./gen/carillon/v1/job_pb.js";
export * from "./gen/carillon/v1/job_service_pb.js";
export * from "./gen/carillon/v1/occurrence_pb.js";
export * from "./gen/carillon/v1/pause_service_pb.js";
export * from "./gen/carillon/v1/queue_service_pb.js";
export * from "./gen/carillon/v1/schedule_service_pb.js";
export * from "./gen/carillon/v1/tenant_service_pb.js";
export * from "./gen/carillon/v1/worker_service_pb.js";
