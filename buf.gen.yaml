# Generates the Go code of the public API, the calls between nodes and the stored records. `make gen` runs it.
version: v2
inputs:
  - directory: .
    paths:
      - proto/carillon
plugins:
  # This plugin comes from go.mod, so that it has the version of the library that its code calls.
  - local: ["go", "run", "google.golang.org/protobuf/cmd/protoc-gen-go"]
    out: proto
    opt: paths=source_relative
  - local: ["go", "tool", "-modfile=tools.mod", "protoc-gen-connect-go"]
    out: proto
    opt: paths=source_relative
  # Fast codecs, for these messages and what they contain. All others are encoded by reflection.
  - local: ["go", "run", "./proto/internal/vtgen"]
    out: proto
    opt:
      - paths=source_relative
      - stored=carillon.storage.v1
      # Calls that are made for each job.
      - fast=carillon.v1.JobService.CreateJob
      - fast=carillon.v1.JobService.BatchCreateJobs
      - fast=carillon.v1.WorkerService.Claim
      - fast=carillon.v1.WorkerService.Heartbeat
      - fast=carillon.v1.WorkerService.Complete
      - fast=carillon.v1.ExchangeService.Exchange
      - fast=carillon.v1.JournalService.RecordJournal
      - fast=carillon.v1.JournalService.AwaitJournal
      - fast=carillon.v1.ActivityService.WaitJob
      - fast=carillon.v1.EventService.ReadEvents
      - fast=carillon.cluster.v1.NodeService.Propose
      - fast=carillon.cluster.v1.NodeService.Poll
      - fast=carillon.cluster.v1.NodeService.Rows
      - fast=carillon.cluster.v1.WaitService.AwaitChange
      # Large responses.
      - fast=carillon.v1.ListJobsResponse
      - fast=carillon.v1.ListExecutionsResponse
