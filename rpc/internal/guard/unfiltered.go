package guard

import (
	"google.golang.org/protobuf/proto"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// needsNoFilter reports whether a response may leave as its handler made it. Any other type needs a case in filter.response.
func needsNoFilter(res proto.Message) bool {
	switch res.(type) {
	// Receipts and progress of the caller's own request.
	case *v1.CreateJobResponse, *v1.BatchCreateJobsResponse, *v1.TriggerJobResponse, *v1.BackfillJobResponse,
		*v1.CancelBackfillResponse, *v1.HeartbeatResponse, *v1.HeartbeatExecutionResponse, *v1.CompleteResponse,
		*v1.CompleteExecutionResponse, *v1.RequeueDeadLettersResponse, *v1.PurgeDeadLettersResponse, *v1.CancelExecutionsResponse,
		*v1.DeleteJobsResponse, *v1.PreviewScheduleResponse, *v1.WhoAmIResponse, *v1.GetClockResponse, *v1.SignalExecutionResponse,
		*v1.SignalJobResponse, *v1.RetryExecutionsResponse:
	// They come from nested calls, whose responses have been filtered.
	case *v1.BatchCallsResponse, *v1.SyncSchedulesResponse:
	// The handler checks the lease that gives access.
	case *v1.ListItemsResponse, *v1.LoadJournalResponse, *v1.RecordJournalResponse, *v1.AwaitJournalResponse:
	// The handler checks each item.
	case *v1.ReadEventsResponse, *v1.CreateEventConsumerResponse, *v1.GetEventConsumerResponse, *v1.ListEventConsumersResponse,
		*v1.CommitEventConsumerResponse, *v1.ResetEventConsumerResponse, *v1.DeleteEventConsumerResponse, *v1.ListPauseRulesResponse,
		*v1.ReconcileResponse, *v1.ListTaskFiguresResponse, *v1.GetTaskFiguresResponse:
	// The call's rule needs a grant for the tenants and queues that the response describes.
	case *v1.PreviewResumeResponse, *v1.ListZoneChangesResponse, *v1.GetUpcomingLoadResponse, *v1.GetThroughputResponse,
		*v1.CreateQueueResponse, *v1.UpdateQueueResponse, *v1.DeleteQueueResponse, *v1.CreatePauseRuleResponse,
		*v1.DeletePauseRuleResponse, *v1.GetQueueDemandResponse:
	// The call's rule needs a grant for the whole cluster.
	case *v1.CreateTenantResponse, *v1.UpdateTenantResponse, *v1.DeleteTenantResponse, *v1.GetClusterResponse,
		*v1.TransferLeaderResponse, *v1.DrainNodeResponse, *v1.UndrainNodeResponse, *v1.RemoveNodeResponse, *v1.ReplaceStoreResponse,
		*v1.VerifyClusterResponse, *v1.AdvanceClockResponse, *v1.SetAuthModeResponse, *v1.CreateTokenResponse,
		*v1.ListTokensResponse, *v1.RevokeTokenResponse, *v1.PutBindingResponse, *v1.ListBindingsResponse, *v1.DeleteBindingResponse,
		*v1.ListAuditRecordsResponse, *v1.GetBackupLayoutResponse, *v1.ExportShardResponse, *v1.ExportControlRecordsResponse,
		*v1.RecordBackupResponse, *v1.GetQuarantineResponse, *v1.ReleaseQuarantineResponse, *v1.PlanRepairResponse,
		*v1.UndeleteJobsResponse,
		*v1.ApplyRepairResponse, *v1.SplitShardResponse, *v1.CancelSplitResponse, *v1.GetSplitResponse, *v1.GetAutoSplitResponse,
		*v1.UpdateAutoSplitResponse, *v1.GetRegionsResponse, *v1.SetRegionsResponse, *v1.SwitchOverResponse, *v1.FailOverResponse:
	default:
		return false
	}
	return true
}
