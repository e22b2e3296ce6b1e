package manifest

import (
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

// shorthand fills m from a value that stands for its field inner, such as `every: 2h`.
func (d *decoder) shorthand(n *node, m protoreflect.Message, inner protoreflect.FieldDescriptor, path string) {
	if inner.IsList() && n.kind != list {
		n = &node{kind: list, line: n.line, items: []*node{n}}
	}
	d.field(n, m, inner, path)
	if userinput.HasZone(m.Descriptor()) {
		m.Set(m.Descriptor().Fields().ByName(userinput.ZoneKey), protoreflect.ValueOfString(d.zone))
	}
}

// zoneIn returns the time zone of the local times in a mapping of the given type, or "".
func zoneIn(n *node, message protoreflect.MessageDescriptor) string {
	if zone := n.get(userinput.ZoneKey); zone != nil && zone.kind == text && userinput.HasZone(message) {
		return zone.text
	}
	return ""
}

// checkZone checks the zone that stands beside the kind of a schedule.
func (d *decoder) checkZone(zone, schedule *node, path string) {
	switch cron := schedule.get("cron"); {
	case zone.kind != text:
		d.fault(zone.line, path, "is %s; it must be a string such as Europe/Berlin", zone)
	case schedule.get("at") == nil && (cron == nil || cron.kind == mapping):
		d.fault(zone.line, path, "%s", userinput.ErrMisplacedZone)
	}
}
