package peer

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"time"

	"github.com/carillon-scheduler/carillon/node/replica"
)

// A ProtoFrames connection begins with a hello from each side, the dialer's first. After that the dialer sends records and
// the receiver sends nothing.
//
//	hello      "CRLP" · version u8 · length u16 · body · CRC32C u32 of all preceding bytes
//	body       length u8, sender's store · length u8, recipient's store · boot u64 · (later versions append)
//	record     kind u8 · length u32 · payload
//	heartbeat  CRC32C u32 of the rest · fields of 8 bytes, see appendHeartbeat · (later versions append)
//	message    CRC32C u32 of the rest · kind u8 · payload
//	frame      see replica.AppendFrame
//
// Integers are big endian. When versions differ, the newer side must use the older side's format.
const (
	helloMagic   = "CRLP"
	wireVersion  = 1
	helloHeader  = len(helloMagic) + 1 + 2
	recordHeader = 1 + 4
	sumSize      = 4
)

const (
	recordHeartbeat = 1
	recordFrame     = 2
	recordMessage   = 3
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

var (
	errShort    = errors.New("data is too short")
	errChecksum = errors.New("checksum does not match")
)

// hello identifies the sender and the store that it expects at the other end.
type hello struct {
	store, to string
	boot      uint64
}

func appendHello(b []byte, h hello) []byte {
	start := len(b)
	b = append(b, helloMagic...)
	b = append(b, wireVersion, 0, 0)
	b = append(append(b, byte(len(h.store))), h.store...)
	b = append(append(b, byte(len(h.to))), h.to...)
	b = binary.BigEndian.AppendUint64(b, h.boot)
	binary.BigEndian.PutUint16(b[start+helloHeader-2:], uint16(len(b)-start-helloHeader))
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b[start:], castagnoli))
}

// readHello reads a hello without consuming any bytes after it.
func readHello(r io.Reader) (hello, error) {
	h, err := readHelloFrom(r)
	if err != nil {
		return hello{}, fmt.Errorf("read hello: %w", err)
	}
	return h, nil
}

func readHelloFrom(r io.Reader) (hello, error) {
	b := make([]byte, helloHeader, helloHeader+128)
	if _, err := io.ReadFull(r, b); err != nil {
		return hello{}, err
	}
	if string(b[:len(helloMagic)]) != helloMagic {
		return hello{}, errors.New("not a Carillon hello: wrong magic bytes")
	}
	if b[len(helloMagic)] < wireVersion {
		return hello{}, fmt.Errorf("version %d is not known", b[len(helloMagic)])
	}
	n := int(binary.BigEndian.Uint16(b[helloHeader-2:]))
	if n > maxHello {
		return hello{}, fmt.Errorf("body has %d bytes, the limit is %d", n, maxHello)
	}
	b = append(b, make([]byte, n+sumSize)...)
	if _, err := io.ReadFull(r, b[helloHeader:]); err != nil {
		return hello{}, err
	}
	covered := b[:helloHeader+n]
	if crc32.Checksum(covered, castagnoli) != binary.BigEndian.Uint32(b[helloHeader+n:]) {
		return hello{}, errChecksum
	}
	return decodeHello(covered[helloHeader:])
}

func decodeHello(body []byte) (h hello, err error) {
	if h.store, body, err = cutName(body); err != nil {
		return hello{}, err
	}
	if h.to, body, err = cutName(body); err != nil {
		return hello{}, err
	}
	if len(body) < 8 {
		return hello{}, errShort
	}
	h.boot = binary.BigEndian.Uint64(body)
	return h, nil
}

func cutName(b []byte) (name string, rest []byte, err error) {
	if len(b) == 0 || len(b) < 1+int(b[0]) {
		return "", nil, errShort
	}
	n := int(b[0])
	if n == 0 || n > maxStoreName {
		return "", nil, fmt.Errorf("store name must be 1 to %d bytes long, got %d", maxStoreName, n)
	}
	return string(b[1 : 1+n]), b[1+n:], nil
}

// heartbeat reports a node's health. It also echoes the last heartbeat from the receiver, which acknowledges that
// heartbeat and lets the receiver measure the round trip.
type heartbeat struct {
	boot             uint64
	loopAge, syncAge time.Duration
	// wallMS and clockMS are the sender's wall clock and disciplined clock, in Unix milliseconds.
	wallMS, clockMS int64
	clockOK         bool
	// sent is the send time, measured from the start of the sender's transport.
	sent time.Duration
	// echoBoot and echoSent are the boot and sent fields of the last heartbeat that arrived from the receiver, and echoAge
	// is how long ago it arrived. All are 0 if none has.
	echoBoot          uint64
	echoSent, echoAge time.Duration
	// delay and demoted are those of Health.
	delay   time.Duration
	demoted bool
}

const (
	// heartbeatFields and heartbeatSize leave out delay, which follows only if it is known.
	heartbeatFields = 10
	heartbeatSize   = sumSize + 8*heartbeatFields
	flagClockOK     = 1
	flagDemoted     = 2
)

func appendHeartbeat(b []byte, v heartbeat) []byte {
	start := len(b)
	b = append(b, recordHeartbeat, 0, 0, 0, 0)
	b = append(b, 0, 0, 0, 0)
	var flags uint64
	if v.clockOK {
		flags |= flagClockOK
	}
	if v.demoted {
		flags |= flagDemoted
	}
	for _, field := range [heartbeatFields]uint64{
		v.boot, flags, uint64(v.loopAge), uint64(v.syncAge), uint64(v.wallMS), uint64(v.clockMS), uint64(v.sent),
		v.echoBoot, uint64(v.echoSent), uint64(v.echoAge),
	} {
		b = binary.BigEndian.AppendUint64(b, field)
	}
	if v.delay != 0 {
		b = binary.BigEndian.AppendUint64(b, uint64(v.delay))
	}
	binary.BigEndian.PutUint32(b[start+1:], uint32(len(b)-start-recordHeader))
	putChecksum(b[start+recordHeader:])
	return b
}

func decodeHeartbeat(payload []byte) (heartbeat, error) {
	if len(payload) < heartbeatSize {
		return heartbeat{}, fmt.Errorf("decode beat: %w", errShort)
	}
	if !validChecksum(payload) {
		return heartbeat{}, fmt.Errorf("decode beat: %w", errChecksum)
	}
	var f [heartbeatFields + 1]uint64
	for i := range min(len(f), (len(payload)-sumSize)/8) {
		f[i] = binary.BigEndian.Uint64(payload[sumSize+8*i:])
	}
	return heartbeat{
		boot: f[0], clockOK: f[1]&flagClockOK != 0, loopAge: time.Duration(f[2]), syncAge: time.Duration(f[3]),
		wallMS: int64(f[4]), clockMS: int64(f[5]), sent: time.Duration(f[6]),
		echoBoot: f[7], echoSent: time.Duration(f[8]), echoAge: time.Duration(f[9]),
		delay: time.Duration(f[10]), demoted: f[1]&flagDemoted != 0,
	}, nil
}

func appendMessage(b []byte, kind byte, payload []byte) []byte {
	start := len(b)
	b = append(b, recordMessage)
	b = binary.BigEndian.AppendUint32(b, uint32(sumSize+1+len(payload)))
	b = append(b, 0, 0, 0, 0, kind)
	b = append(b, payload...)
	putChecksum(b[start+recordHeader:])
	return b
}

func decodeMessage(payload []byte) (kind byte, rest []byte, err error) {
	if len(payload) < sumSize+1 {
		return 0, nil, fmt.Errorf("decode message: %w", errShort)
	}
	if !validChecksum(payload) {
		return 0, nil, fmt.Errorf("decode message: %w", errChecksum)
	}
	return payload[sumSize], payload[sumSize+1:], nil
}

// appendFrame appends f as one record; if it is too large it appends nothing and returns false.
func appendFrame(b []byte, f replica.Frame) ([]byte, bool) {
	start := len(b)
	b = append(b, recordFrame, 0, 0, 0, 0)
	b = replica.AppendFrame(b, f)
	n := len(b) - start - recordHeader
	if n > maxFrame {
		return b[:start], false
	}
	binary.BigEndian.PutUint32(b[start+1:], uint32(n))
	return b, true
}

// putChecksum stores the checksum of the rest of payload in its first four bytes.
func putChecksum(payload []byte) {
	binary.BigEndian.PutUint32(payload, crc32.Checksum(payload[sumSize:], castagnoli))
}

func validChecksum(payload []byte) bool {
	return crc32.Checksum(payload[sumSize:], castagnoli) == binary.BigEndian.Uint32(payload)
}

// readRecord reads the next record and rejects unknown kinds. The caller owns the payload.
func readRecord(r *bufio.Reader) (kind byte, payload []byte, err error) {
	var head [recordHeader]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return 0, nil, fmt.Errorf("read record: %w", err)
	}
	kind, n := head[0], binary.BigEndian.Uint32(head[1:])
	switch most := recordLimit(kind); {
	case most == 0:
		return 0, nil, fmt.Errorf("read record: kind %d is not known", kind)
	case n > most:
		return 0, nil, fmt.Errorf("read record: kind %d has %d bytes, the limit is %d", kind, n, most)
	}
	payload = make([]byte, n)
	if _, err := io.ReadFull(r, payload); err != nil {
		return 0, nil, fmt.Errorf("read record of kind %d: %w", kind, noEOF(err))
	}
	return kind, payload, nil
}

// recordLimit returns the maximum payload size for a kind of record, or 0 if the kind is unknown.
func recordLimit(kind byte) uint32 {
	switch kind {
	case recordHeartbeat:
		return maxHeartbeat
	case recordFrame:
		return maxFrame
	case recordMessage:
		return sumSize + 1 + MaxMessage
	default:
		return 0
	}
}

func noEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return err
}

// messageSize estimates the encoded size of a message. It never underestimates by much.
func messageSize(m replica.PeerMessage) int {
	const fixed, ofEntry = 64, 24
	size := fixed + len(m.Message.GetContext())
	for _, e := range m.Message.GetEntries() {
		size += ofEntry + len(e.GetData())
	}
	return size
}

// frameSize estimates the encoded size of a frame.
func frameSize(f replica.Frame) int {
	size := 2*maxStoreName + recordHeader
	for _, m := range f.Messages {
		size += messageSize(m)
	}
	return size
}

// splitFrame splits f after about limit bytes of messages. head has at least one message unless f is empty.
func splitFrame(f replica.Frame, limit int) (head, rest replica.Frame) {
	size, n := 0, 0
	for n < len(f.Messages) {
		size += messageSize(f.Messages[n])
		if n > 0 && size > limit {
			break
		}
		n++
	}
	head, rest = f, f
	head.Messages, rest.Messages = f.Messages[:n], f.Messages[n:]
	return head, rest
}
