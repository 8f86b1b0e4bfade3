// Clients that add more state to the canary's coordinator than its node has memory. The node may
// reject them with an error code, but it must respond.

package workload

import (
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// largeCommits commits 800 kB for each group.
func largeCommits(r *run) string {
	groups := r.groupsBesideCanary(r.scaled(600))
	defer r.deleteGroups(groups...)
	metadata := strings.Repeat("m", 4000)
	var offsets kadm.Offsets
	for partition := range int32(canaryPartitions) {
		offsets.Add(kadm.Offset{Topic: Canary, Partition: partition, LeaderEpoch: -1, Metadata: metadata})
	}
	r.begin()
	return r.countOutcomes(groups, func(client *kgo.Client, group string) error {
		return firstError(kadm.NewClient(client).CommitOffsets(ctx, group, offsets))
	})
}

// largeJoins joins each group with 900 kB for a protocol that is not chosen.
func largeJoins(r *run) string {
	groups := r.groupsBesideCanary(r.scaled(1100))
	defer r.deleteGroups(groups...)
	r.begin()
	var memberIDs sync.Map
	result := r.countOutcomes(groups, func(client *kgo.Client, group string) error {
		memberID, err := joinWithLargeProtocol(client, group)
		if memberID != "" {
			memberIDs.Store(group, memberID)
		}
		return err
	})
	r.countOutcomes(groups, func(client *kgo.Client, group string) (err error) {
		if memberID, found := memberIDs.Load(group); found {
			members := []kmsg.LeaveGroupRequestMember{{MemberID: memberID.(string)}}
			_, err = client.Request(ctx, &kmsg.LeaveGroupRequest{Group: group, Members: members})
		}
		return err
	})
	return result
}

func joinWithLargeProtocol(client *kgo.Client, group string) (memberID string, err error) {
	request := &kmsg.JoinGroupRequest{
		Group:                  group,
		SessionTimeoutMillis:   120_000,
		RebalanceTimeoutMillis: 120_000,
		ProtocolType:           "custom",
		Protocols:              []kmsg.JoinGroupRequestProtocol{{Name: "chosen"}},
	}
	// The first request only obtains a member id (KIP-394).
	response, err := request.RequestWith(ctx, client)
	if err == nil && response.ErrorCode == kerr.MemberIDRequired.Code {
		request.MemberID = response.MemberID
		large := kmsg.JoinGroupRequestProtocol{Name: "other", Metadata: payload(900_000)}
		request.Protocols = append(request.Protocols, large)
		response, err = request.RequestWith(ctx, client)
	}
	if err != nil {
		return request.MemberID, err
	}
	return request.MemberID, kerr.ErrorForCode(response.ErrorCode)
}

// groupsBesideCanary returns new names whose coordinator is on the same node as the canary's.
func (r *run) groupsBesideCanary(count int) (groups []string) {
	candidates := []string{Canary}
	for index := range 4*count + 100 {
		candidates = append(candidates, r.uniqueName(index))
	}
	coordinators := r.admin.FindGroupCoordinators(ctx, candidates...)
	check(coordinators.Error())
	for _, group := range candidates[1:] {
		if len(groups) < count && coordinators[group].NodeID == coordinators[Canary].NodeID {
			groups = append(groups, group)
		}
	}
	return groups
}

// countOutcomes sends a request for each group from a few clients, and summarizes the error codes.
// A client gives up at its third error.
func (r *run) countOutcomes(groups []string, send func(*kgo.Client, string) error) string {
	clients := r.scaled(16)
	var counts outcomes
	inParallel(clients, func(first int) {
		client := r.newClient()
		defer client.Close()
		failures := 0
		for index := first; index < len(groups) && failures < 3; index += clients {
			err := send(client, groups[index])
			if err != nil {
				failures++
			}
			counts.add(r.outcomeOf(err))
		}
	})
	return counts.String()
}
