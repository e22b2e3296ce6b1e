package callspec

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// This file checks that a call declares its quota and its bounds, and that they fit its messages.

func checkQuota(method protoreflect.MethodDescriptor, facts *v1.CallFacts) error {
	switch {
	case facts.Quota == v1.CallFacts_QUOTA_UNSPECIFIED:
		return fmt.Errorf("%s needs a quota in option (call)", method.FullName())
	case facts.Quota == v1.CallFacts_QUOTA_RUNNING_WORK && facts.Permission != v1.CallFacts_PERMISSION_WORK:
		return fmt.Errorf("%s declares QUOTA_RUNNING_WORK, which is only for the calls of workers", method.FullName())
	case facts.Quota != v1.CallFacts_QUOTA_NONE && facts.Permission <= v1.CallFacts_PERMISSION_READ:
		return fmt.Errorf("%s declares %s, but a viewer must not store data", method.FullName(), facts.Quota)
	}
	return nil
}

func checkRequestBound(method protoreflect.MethodDescriptor) error {
	service := method.Parent().Options()
	if proto.HasExtension(service, v1.E_MaxRequestKib) == proto.HasExtension(service, v1.E_CarriesPayloads) {
		return fmt.Errorf("the service of %s needs either option (max_request_kib) or option (carries_payloads)", method.FullName())
	}
	return nil
}

func checkPage(method protoreflect.MethodDescriptor, facts *v1.CallFacts) error {
	hasSize := method.Input().Fields().ByName("page_size") != nil
	hasToken := method.Output().Fields().ByName("next_page_token") != nil
	switch {
	case facts.Page == v1.CallFacts_PAGE_UNSPECIFIED:
		return fmt.Errorf("%s needs a page in option (call)", method.FullName())
	case hasSize != (facts.Page == v1.CallFacts_PAGE_ITEMS):
		return fmt.Errorf("%s must declare PAGE_ITEMS if, and only if, its request has a page_size", method.FullName())
	case hasToken && facts.Page == v1.CallFacts_PAGE_NONE:
		return fmt.Errorf("%s declares PAGE_NONE, but its response has a next_page_token", method.FullName())
	case facts.Page != v1.CallFacts_PAGE_NONE && facts.Retry != v1.CallFacts_RETRY_SAFE:
		return fmt.Errorf("%s needs RETRY_SAFE, because the server may read a page more than once", method.FullName())
	}
	return nil
}

// EncodedMessage returns the name of the message that a bytes field contains, or "" if the server does not decode the field.
func EncodedMessage(field protoreflect.FieldDescriptor) protoreflect.FullName {
	return protoreflect.FullName(proto.GetExtension(field.Options(), v1.E_EncodedMessage).(string))
}
