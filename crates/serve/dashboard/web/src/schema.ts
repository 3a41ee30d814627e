// Generated from /gantry/openapi.json. Do not edit. To update it, run:
// GANTRY_UPDATE_GENERATED=1 cargo xtask test the_dashboards_types_are_current

export const PATHS = {
  ListAddons: "/gantry/addons",
  InspectAddon: "/gantry/addons/{name}",
  ListAlerts: "/gantry/alerts",
  InspectApplication: "/gantry/applications/{name}",
  GetReleaseFiles: "/gantry/applications/{name}/releases/{number}/files",
  GetSecretKey: "/gantry/applications/{name}/secret-key",
  ListReleaseData: "/gantry/applications/{name}/snapshots",
  PullArtifact: "/gantry/artifacts",
  ReadAuditLog: "/gantry/audit",
  ListBackupCoverage: "/gantry/backups",
  InspectBuilder: "/gantry/builder",
  ReviewAccess: "/gantry/can-i",
  ListQosClasses: "/gantry/classes",
  InspectQosClass: "/gantry/classes/{name}",
  ListConnections: "/gantry/connections",
  InspectBundle: "/gantry/containers/{id}/bundle",
  ListFaults: "/gantry/faults",
  InspectFault: "/gantry/faults/{name}",
  GetFaultReport: "/gantry/faults/{name}/report",
  PreviewGc: "/gantry/gc",
  ListGroups: "/gantry/groups",
  InspectGroup: "/gantry/groups/{name}",
  GetUsageHistory: "/gantry/history",
  ListRouteHistory: "/gantry/history/routes",
  ListRoutes: "/gantry/hosts",
  ListDistributedImages: "/gantry/images",
  ListDashboardHosts: "/gantry/ingress/dashboard",
  ListInjections: "/gantry/injections",
  ListInvitations: "/gantry/invitations",
  ListJobs: "/gantry/jobs",
  InspectJob: "/gantry/jobs/{id}",
  NextJobTimes: "/gantry/jobs/{id}/next",
  ListJobRuns: "/gantry/jobs/{id}/runs",
  InspectJobRun: "/gantry/jobs/{id}/runs/{run}",
  JobRunGraph: "/gantry/jobs/{id}/runs/{run}/graph",
  SearchLogs: "/gantry/logs",
  ListWindows: "/gantry/maintenance",
  InspectWindow: "/gantry/maintenance/{name}",
  InspectMigration: "/gantry/migration",
  GetOpenApi: "/gantry/openapi.json",
  ListOperations: "/gantry/operations",
  InspectOperation: "/gantry/operations/{operation_type}/{name}",
  ListPlans: "/gantry/plans",
  ListPodContainers: "/gantry/pods/containers",
  ListProviders: "/gantry/providers",
  InspectProvider: "/gantry/providers/{name}",
  ListQuotas: "/gantry/quotas",
  InspectQuota: "/gantry/quotas/{owner}",
  InspectRegistry: "/gantry/registry",
  InspectRemoval: "/gantry/removals/{name}",
  ListKinds: "/gantry/resources",
  ListApplicationResources: "/gantry/resources/application",
  InspectApplicationResource: "/gantry/resources/application/{name}",
  ListBackupConfigResources: "/gantry/resources/backup-config",
  InspectBackupConfigResource: "/gantry/resources/backup-config/{name}",
  ListBackupHistoryResources: "/gantry/resources/backup-history",
  InspectBackupHistoryResource: "/gantry/resources/backup-history/{name}",
  ListCatalogResources: "/gantry/resources/catalog",
  ListCatalogTemplateResources: "/gantry/resources/catalog-template",
  InspectCatalogTemplateResource: "/gantry/resources/catalog-template/{name}",
  InspectCatalogResource: "/gantry/resources/catalog/{name}",
  ListCertificateResources: "/gantry/resources/certificate",
  InspectCertificateResource: "/gantry/resources/certificate/{name}",
  ListChannelResources: "/gantry/resources/channel",
  InspectChannelResource: "/gantry/resources/channel/{name}",
  ListClusterVolumeResources: "/gantry/resources/cluster-volume",
  InspectClusterVolumeResource: "/gantry/resources/cluster-volume/{name}",
  ListFaultResources: "/gantry/resources/fault",
  InspectFaultResource: "/gantry/resources/fault/{name}",
  ListGitLogResources: "/gantry/resources/git-log",
  InspectGitLogResource: "/gantry/resources/git-log/{name}",
  ListGitRepositoryResources: "/gantry/resources/git-repository",
  InspectGitRepositoryResource: "/gantry/resources/git-repository/{name}",
  ListHistoryPageResources: "/gantry/resources/history-page",
  InspectHistoryPageResource: "/gantry/resources/history-page/{name}",
  ListImageUpdateResources: "/gantry/resources/image-update",
  InspectImageUpdateResource: "/gantry/resources/image-update/{name}",
  ListIngressConfigResources: "/gantry/resources/ingress-config",
  InspectIngressConfigResource: "/gantry/resources/ingress-config/{name}",
  ListMaintenanceWindowResources: "/gantry/resources/maintenance-window",
  InspectMaintenanceWindowResource: "/gantry/resources/maintenance-window/{name}",
  ListNodePoolResources: "/gantry/resources/node-pool",
  InspectNodePoolResource: "/gantry/resources/node-pool/{name}",
  ListNodeRolloutResources: "/gantry/resources/node-rollout",
  InspectNodeRolloutResource: "/gantry/resources/node-rollout/{name}",
  ListQosClassResources: "/gantry/resources/qos-class",
  InspectQosClassResource: "/gantry/resources/qos-class/{name}",
  ListQuotaResources: "/gantry/resources/quota",
  InspectQuotaResource: "/gantry/resources/quota/{name}",
  ListRebalanceResources: "/gantry/resources/rebalance",
  InspectRebalanceResource: "/gantry/resources/rebalance/{name}",
  ListRecoveryResources: "/gantry/resources/recovery",
  InspectRecoveryResource: "/gantry/resources/recovery/{name}",
  ListReleaseResources: "/gantry/resources/release",
  InspectReleaseResource: "/gantry/resources/release/{name}",
  ListRemovalResources: "/gantry/resources/removal",
  InspectRemovalResource: "/gantry/resources/removal/{name}",
  ListReservationResources: "/gantry/resources/reservation",
  InspectReservationResource: "/gantry/resources/reservation/{name}",
  ListSilenceResources: "/gantry/resources/silence",
  InspectSilenceResource: "/gantry/resources/silence/{name}",
  ListVolumeResources: "/gantry/resources/volume",
  ListVolumeMoveResources: "/gantry/resources/volume-move",
  InspectVolumeMoveResource: "/gantry/resources/volume-move/{name}",
  ListVolumeStandbyResources: "/gantry/resources/volume-standby",
  InspectVolumeStandbyResource: "/gantry/resources/volume-standby/{name}",
  InspectVolumeResource: "/gantry/resources/volume/{name}",
  ListRoles: "/gantry/roles",
  InspectRole: "/gantry/roles/{name}",
  PreviewSchedule: "/gantry/schedule",
  ListSchedulerTasks: "/gantry/schedulers/{name}/tasks",
  InspectSchedulerTask: "/gantry/schedulers/{name}/tasks/{task}",
  ListBackups: "/gantry/services/{id}/backups",
  ListMembers: "/gantry/services/{id}/members",
  ListServicePlans: "/gantry/services/{id}/plans",
  VerifyImage: "/gantry/signatures",
  ListSockets: "/gantry/sockets",
  InspectSocket: "/gantry/sockets/{name}",
  GetStatus: "/gantry/status",
  InspectStore: "/gantry/store",
  ListTeams: "/gantry/teams",
  InspectTeam: "/gantry/teams/{name}",
  GetTimeline: "/gantry/timeline",
  ListTokens: "/gantry/tokens",
  ListUsers: "/gantry/users",
  InspectUser: "/gantry/users/{name}",
  ListBoundVolumes: "/gantry/volumes",
  ListSnapshots: "/gantry/volumes/{name}/snapshots",
  GetIdentity: "/gantry/whoami",
};

export interface Operations {
  ListAddons: { parameters: {  }; response: Array<Addon> };
  InspectAddon: { parameters: { name: string; }; response: Addon };
  ListAlerts: { parameters: {  }; response: Array<Alert> };
  InspectApplication: { parameters: { name: string; }; response: ApplicationStatus };
  GetReleaseFiles: { parameters: { name: string; number: string; }; response: ReleaseFiles };
  GetSecretKey: { parameters: { name: string; }; response: SecretKey };
  ListReleaseData: { parameters: { name: string; }; response: Array<ReleaseData> };
  PullArtifact: { parameters: { name: string; }; response: Artifact };
  ReadAuditLog: { parameters: { since?: string; until?: string; limit?: number; filters?: string; local?: boolean; }; response: AuditPage };
  ListBackupCoverage: { parameters: {  }; response: Array<BackupCoverage> };
  InspectBuilder: { parameters: {  }; response: BuilderInfo };
  ReviewAccess: { parameters: { verb: string; kind: string; name?: string; label?: Array<string>; user?: string; socket?: string; }; response: AccessReview };
  ListQosClasses: { parameters: {  }; response: Array<QosClassSpec> };
  InspectQosClass: { parameters: { name: string; }; response: QosClassSpec };
  ListConnections: { parameters: {  }; response: Array<ContainerConnections> };
  InspectBundle: { parameters: { id: string; }; response: OciBundle };
  ListFaults: { parameters: { filters?: string; }; response: Array<Fault> };
  InspectFault: { parameters: { name: string; }; response: Fault };
  GetFaultReport: { parameters: { name: string; }; response: FaultReport };
  PreviewGc: { parameters: { all?: boolean; }; response: GcReport };
  ListGroups: { parameters: {  }; response: Array<GroupView> };
  InspectGroup: { parameters: { name: string; }; response: GroupView };
  GetUsageHistory: { parameters: { span?: string; container?: string; service?: string; volume?: string; }; response: Charts };
  ListRouteHistory: { parameters: { span?: string; service?: Array<string>; }; response: Array<RouteHistory> };
  ListRoutes: { parameters: {  }; response: Array<IngressRoute> };
  ListDistributedImages: { parameters: { application?: string; }; response: Array<DistributedImage> };
  ListDashboardHosts: { parameters: {  }; response: Array<DashboardHost> };
  ListInjections: { parameters: {  }; response: ActiveInjections };
  ListInvitations: { parameters: {  }; response: Array<InvitationView> };
  ListJobs: { parameters: { filters?: string; }; response: Array<Job> };
  InspectJob: { parameters: { id: string; }; response: Job };
  NextJobTimes: { parameters: { id: string; count?: number; from?: string; }; response: Array<UpcomingTime> };
  ListJobRuns: { parameters: { id: string; filters?: string; limit?: number; }; response: Array<Run> };
  InspectJobRun: { parameters: { id: string; run: string; }; response: Run };
  JobRunGraph: { parameters: { id: string; run: string; }; response: Array<Run> };
  SearchLogs: { parameters: { service?: Array<string>; application?: string; all?: boolean; release?: number; slot?: number; since?: string; until?: string; tail?: number; pattern?: string; fixed?: boolean; ignoreCase?: boolean; context?: number; limit?: number; }; response: LogBatch };
  ListWindows: { parameters: {  }; response: Array<WindowView> };
  InspectWindow: { parameters: { name: string; }; response: WindowView };
  InspectMigration: { parameters: {  }; response: MigrationStatus | null };
  GetOpenApi: { parameters: {  }; response: unknown };
  ListOperations: { parameters: {  }; response: Array<OperationStatus> };
  InspectOperation: { parameters: { "operation_type": string; name: string; }; response: OperationStatus };
  ListPlans: { parameters: {  }; response: Array<PlanView> };
  ListPodContainers: { parameters: {  }; response: Array<PodContainer> };
  ListProviders: { parameters: {  }; response: Array<ProviderView> };
  InspectProvider: { parameters: { name: string; }; response: ProviderView };
  ListQuotas: { parameters: {  }; response: Array<QuotaStatus> };
  InspectQuota: { parameters: { owner: string; }; response: QuotaStatus };
  InspectRegistry: { parameters: {  }; response: RegistryInfo };
  InspectRemoval: { parameters: { name: string; }; response: RemovalProgress };
  ListKinds: { parameters: {  }; response: Array<KindInfo> };
  ListApplicationResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<ApplicationResource> };
  InspectApplicationResource: { parameters: { name: string; }; response: ApplicationResource };
  ListBackupConfigResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<BackupConfigResource> };
  InspectBackupConfigResource: { parameters: { name: string; }; response: BackupConfigResource };
  ListBackupHistoryResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<BackupHistoryResource> };
  InspectBackupHistoryResource: { parameters: { name: string; }; response: BackupHistoryResource };
  ListCatalogResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<CatalogResource> };
  ListCatalogTemplateResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<CatalogTemplateResource> };
  InspectCatalogTemplateResource: { parameters: { name: string; }; response: CatalogTemplateResource };
  InspectCatalogResource: { parameters: { name: string; }; response: CatalogResource };
  ListCertificateResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<CertificateResource> };
  InspectCertificateResource: { parameters: { name: string; }; response: CertificateResource };
  ListChannelResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<ChannelResource> };
  InspectChannelResource: { parameters: { name: string; }; response: ChannelResource };
  ListClusterVolumeResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<ClusterVolumeResource> };
  InspectClusterVolumeResource: { parameters: { name: string; }; response: ClusterVolumeResource };
  ListFaultResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<FaultResource> };
  InspectFaultResource: { parameters: { name: string; }; response: FaultResource };
  ListGitLogResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<GitLogResource> };
  InspectGitLogResource: { parameters: { name: string; }; response: GitLogResource };
  ListGitRepositoryResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<GitRepositoryResource> };
  InspectGitRepositoryResource: { parameters: { name: string; }; response: GitRepositoryResource };
  ListHistoryPageResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<HistoryPageResource> };
  InspectHistoryPageResource: { parameters: { name: string; }; response: HistoryPageResource };
  ListImageUpdateResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<ImageUpdateResource> };
  InspectImageUpdateResource: { parameters: { name: string; }; response: ImageUpdateResource };
  ListIngressConfigResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<IngressConfigResource> };
  InspectIngressConfigResource: { parameters: { name: string; }; response: IngressConfigResource };
  ListMaintenanceWindowResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<MaintenanceWindowResource> };
  InspectMaintenanceWindowResource: { parameters: { name: string; }; response: MaintenanceWindowResource };
  ListNodePoolResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<NodePoolResource> };
  InspectNodePoolResource: { parameters: { name: string; }; response: NodePoolResource };
  ListNodeRolloutResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<NodeRolloutResource> };
  InspectNodeRolloutResource: { parameters: { name: string; }; response: NodeRolloutResource };
  ListQosClassResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<QosClassResource> };
  InspectQosClassResource: { parameters: { name: string; }; response: QosClassResource };
  ListQuotaResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<QuotaResource> };
  InspectQuotaResource: { parameters: { name: string; }; response: QuotaResource };
  ListRebalanceResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<RebalanceResource> };
  InspectRebalanceResource: { parameters: { name: string; }; response: RebalanceResource };
  ListRecoveryResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<RecoveryResource> };
  InspectRecoveryResource: { parameters: { name: string; }; response: RecoveryResource };
  ListReleaseResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<ReleaseResource> };
  InspectReleaseResource: { parameters: { name: string; }; response: ReleaseResource };
  ListRemovalResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<RemovalResource> };
  InspectRemovalResource: { parameters: { name: string; }; response: RemovalResource };
  ListReservationResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<ReservationResource> };
  InspectReservationResource: { parameters: { name: string; }; response: ReservationResource };
  ListSilenceResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<SilenceResource> };
  InspectSilenceResource: { parameters: { name: string; }; response: SilenceResource };
  ListVolumeResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<VolumeResource> };
  ListVolumeMoveResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<VolumeMoveResource> };
  InspectVolumeMoveResource: { parameters: { name: string; }; response: VolumeMoveResource };
  ListVolumeStandbyResources: { parameters: { filters?: string; watch?: boolean; }; response: Array<VolumeStandbyResource> };
  InspectVolumeStandbyResource: { parameters: { name: string; }; response: VolumeStandbyResource };
  InspectVolumeResource: { parameters: { name: string; }; response: VolumeResource };
  ListRoles: { parameters: {  }; response: Array<RoleView> };
  InspectRole: { parameters: { name: string; }; response: RoleView };
  PreviewSchedule: { parameters: { schedule: string; zone?: string; count?: number; from?: string; }; response: Array<UpcomingTime> };
  ListSchedulerTasks: { parameters: { name: string; }; response: Array<SchedulerTask> };
  InspectSchedulerTask: { parameters: { name: string; task: string; }; response: SchedulerTask };
  ListBackups: { parameters: { id: string; from?: string; destination?: string; }; response: Array<BackupView> };
  ListMembers: { parameters: { id: string; }; response: Array<MemberView> };
  ListServicePlans: { parameters: { id: string; }; response: Array<PlanView> };
  VerifyImage: { parameters: { name: string; platform?: string; }; response: VerifiedImage };
  ListSockets: { parameters: {  }; response: Array<SocketView> };
  InspectSocket: { parameters: { name: string; }; response: SocketView };
  GetStatus: { parameters: {  }; response: StatusReport };
  InspectStore: { parameters: {  }; response: StoreInfo };
  ListTeams: { parameters: {  }; response: Array<TeamView> };
  InspectTeam: { parameters: { name: string; }; response: TeamView };
  GetTimeline: { parameters: { application?: string; since?: string; until?: string; type?: Array<string>; limit?: number; }; response: Timeline };
  ListTokens: { parameters: { user?: string; }; response: Array<TokenView> };
  ListUsers: { parameters: {  }; response: Array<UserView> };
  InspectUser: { parameters: { name: string; }; response: UserView };
  ListBoundVolumes: { parameters: {  }; response: Array<BoundVolume> };
  ListSnapshots: { parameters: { name: string; }; response: Array<VolumeSnapshot> };
  GetIdentity: { parameters: {  }; response: Whoami };
}

export type AccessReview = { Allowed: boolean; Reason: string; };
export type AcmeConfigInput = { Email?: string; Server?: string; };
export type Action = { Add: StartReason; } | "Remove" | "Update" | "Stop" | "ForceStop" | { Start: StartReason | null; } | "Wait" | { Reassign: string | null; } | { Hook: MemberHook; } | { Execute: OperationKind; } | { RunOnPeer: string; };
export type ActiveInjections = { Injections: Array<Injection>; Warnings: Array<string>; };
export type Addon = { Backup: BackupCoverage | null; Clients: Array<AddonClient>; Image: string; Members: Array<MemberView>; Name: string; Parameters: Record<string, string>; Problems: Array<string>; Recoverable: RecoverablePeriod | null; Service: string; Team: string; Template: string; };
export type AddonClient = { IsOutdated: boolean; Service: string; };
export type Alert = { About: string; Advice: string; IsOfCluster?: boolean; Node?: string; Owner?: Record<string, string> | null; Rule: string; Severity: Severity; SilencedBy?: Array<string>; Since: string; Summary: string; };
export type AppArmor = { Mode?: string; };
export type AppArmorInput = { Mode?: string; };
export type ApplicationInput = { Deadline?: string | null; Faults?: Array<FaultSpecInput> | null; IsRollback?: boolean; PortMoves?: PortMovesInput; ProjectFiles?: Record<string, ProjectFileInput>; Prune?: boolean; RemoveFirst?: Array<string>; RemoveLast?: Array<string>; RestoredSnapshot?: DataSnapshotInput | null; SecretKey?: SecretKeyInput; Services?: Record<string, ComponentInput>; Submitter?: string | null; Trace?: string; };
export type ApplicationResource = { Kind: "application"; Metadata: Metadata; Spec: ApplicationInput; Status: ApplicationStatus | null; };
export type ApplicationStatus = { Deployments: Array<DeploymentStatus>; };
export type Artifact = { Config?: string | null; Digest?: string; Documents: Array<Document>; Kind: string; };
export type Attempt = { EndedAt: string | null; ExitCode: number | null; Node: string; NodeID: string; Reason?: string; StartedAt: string | null; State: AttemptState; TaskID: string; };
export type AttemptState = "pending" | "running" | "succeeded" | "failed" | "interrupted";
export type AuditEntry = { By: string; Detail?: string; From: string; Kind: string; Name: string; Node: string; Outcome: AuditOutcome; Request: string; Status?: number | null; Time: string; User: string; Verb: string; };
export type AuditOutcome = "begun" | "done" | "failed" | "refused";
export type AuditPage = { Lines: Array<AuditEntry>; Warnings: Array<string>; };
export type Availability = "active" | "pause" | "drain";
export type BackupConfigInput = { Environment?: Record<string, string>; Password?: string; PruneEnvironment?: Record<string, string>; ReadOnly?: boolean; Root: string; Schedule?: string; };
export type BackupConfigResource = { Kind: "backup-config"; Metadata: Metadata; Spec: BackupConfigInput; Status: BackupStatus | null; };
export type BackupCoverage = { BackedUpAt: string | null; Bytes: number; CheckedAt: string | null; Omitted: Array<string>; Service: string; ServiceID: string; Status: BackupHealth; VerifiedAt: string | null; };
export type BackupHealth = "none" | "shared" | "read-only" | "paused" | "failed" | "check-failed" | "verify-failed" | "shrunk" | "pending" | "ok";
export type BackupHistoryInput = { Backups?: Array<BackupRecordInput>; Checks?: number; Origin?: string; Parent?: BackupRefInput | null; State?: OriginStateInput; Volumes?: Array<string>; };
export type BackupHistoryResource = { Kind: "backup-history"; Metadata: Metadata; Spec: BackupHistoryInput; Status: null; };
export type BackupRecordInput = { Bytes: number; ID: string; IsComplete: boolean; IsDump: boolean; ShrunkFrom?: number | null; Time: string; };
export type BackupRef = { Destination: string; ID: string; Origin: string; Repository: string; Target: RestoreTarget; };
export type BackupRefInput = { Destination?: string; ID?: string; Origin?: string; Repository?: string; Target?: RestoreTargetInput; };
export type BackupSource = { Command?: string | null; ID: string; };
export type BackupStatus = { AttemptedAt: string | null; Error: string; Origin: string; RecordedBackups: string; Root: string; SucceededAt: string | null; };
export type BackupView = { Cluster: string; Complete: boolean; ID: string; IsCurrent: boolean; IsUnknown: boolean; MountPoints: Array<string>; Origin: string; Repository: string; Snapshot: string; Source: string; Time: string; };
export type Bandwidth = { Limit: number; Promised: number; };
export type BandwidthInput = { Limit?: number; Promised?: number; };
export type BindOptions = { CreateMountpoint?: boolean; NonRecursive?: boolean; Propagation?: string; ReadOnlyForceRecursive?: boolean; ReadOnlyNonRecursive?: boolean; };
export type BindOptionsInput = { CreateMountpoint?: boolean; NonRecursive?: boolean; Propagation?: string; ReadOnlyForceRecursive?: boolean; ReadOnlyNonRecursive?: boolean; };
export type BlobUsage = { Blobs: number; Size: number; };
export type BoundVolume = { Name: string; NodeID: string; Services: Array<string>; WaitingReason: string; };
export type BuilderInfo = { Platforms: Array<string>; Version: string; };
export type CapacityRangeInput = { LimitBytes?: number; RequiredBytes?: number; };
export type CatalogInput = { Source: string; };
export type CatalogResource = { Kind: "catalog"; Metadata: Metadata; Spec: CatalogInput; Status: null; };
export type CatalogTemplateInput = { Compose?: string; Description?: string; Dokploy?: string | null; Tags?: Array<string>; Website?: string; };
export type CatalogTemplateResource = { Kind: "catalog-template"; Metadata: Metadata; Spec: CatalogTemplateInput; Status: null; };
export type Cause = "schedule" | "dependency" | "request";
export type CertificateInput = { HasDnsProvider?: boolean; Server: string; };
export type CertificateResource = { Kind: "certificate"; Metadata: Metadata; Spec: CertificateInput; Status: CertificateStatus | null; };
export type CertificateStatus = { AdmittedAt: string | null; ChallengeRecords: Array<ChallengeRecord>; Error: string; Failures: number; NotAfter: string | null; QuotaOwner: string; RetryAt: string | null; Secret: string; };
export type ChallengeRecord = { CreatedAt: string; Name: string; Value: string; };
export type ChannelDeploymentsInput = "none" | "failed" | "all";
export type ChannelInput = { Applications?: Array<string>; Deployments?: ChannelDeploymentsInput; From?: string; Secret?: string; Severity?: SeverityInput | null; Teams?: Array<string>; To?: Array<string>; Type?: ChannelTypeInput; URL?: string; Username?: string; };
export type ChannelResource = { Kind: "channel"; Metadata: Metadata; Spec: ChannelInput; Status: ChannelStatus | null; };
export type ChannelStatus = { Attempts: number; Dropped: number; FailingSince: string | null; LastDelivery: Delivery | null; NextAttemptAt: string | null; Queue?: Array<TimelineEvent>; QueuedAt: string | null; };
export type ChannelTypeInput = "discord" | "email" | "heartbeat" | "ntfy" | "slack" | "telegram" | "webhook";
export type Charts = { CPU: Array<number>; Memory: Array<number>; Processes: Array<number>; Read: Array<number>; Received: Array<number>; Sent: Array<number>; Size?: Array<number>; Times: Array<number>; Written: Array<number>; };
export type CheckedImage = { Available: string; Current: string; Error: string; Tag: string; WasDeployed: boolean; };
export type ClusterSummary = { CompleteServices: number; Nodes: number; ReadyNodes: number; Services: number; StoppedServices: number; };
export type ClusterVolumeInput = { Driver?: string; DriverOpts?: Record<string, string>; Spec?: ClusterVolumeSpecInput; };
export type ClusterVolumeResource = { Kind: "cluster-volume"; Metadata: Metadata; Spec: ClusterVolumeInput; Status: ClusterVolumeStatus | null; };
export type ClusterVolumeSpecInput = { AccessMode?: VolumeAccessModeInput; AccessibilityRequirements?: TopologyRequirementInput; Availability?: VolumeAvailabilityInput; CapacityRange?: CapacityRangeInput; Group?: string; Secrets?: Array<VolumeSecretInput>; };
export type ClusterVolumeStatus = { Failure?: CsiFailure | null; Info?: CsiVolume | null; IsAbandoned?: boolean; Publications?: Array<VolumePublication>; StaleMounts?: Array<string>; };
export type ComponentInput = { DependsOn?: Record<string, DependencyInput>; Recreate?: RecreateInput; Spec?: ServiceSpecInput; Write?: WriteInput; };
export type ComposeFile = { Secrets: Record<string, string>; Text: string; Variables: Record<string, string>; };
export type ComposeFileInput = { Secrets?: Record<string, string>; Text?: string; Variables?: Record<string, string>; };
export type Condition = "success" | "failure" | "always";
export type ConditionInput = "started" | "healthy" | "completed";
export type ConfigReference = { ConfigID: string; ConfigName: string; File?: FileTarget | null; Runtime?: Empty | null; };
export type ConfigReferenceInput = { ConfigID?: string; ConfigName?: string; File?: FileTargetInput | null; Runtime?: EmptyInput | null; };
export type ConnectionCount = { Address: string; Count: number; Port: number; };
export type ContainerConnections = { CalledBy: Array<ConnectionCount>; Calls: Array<ConnectionCount>; ContainerID: string; Name: string; ServiceID?: string | null; };
export type ContainerSpec = { Args?: Array<string>; CapabilityAdd?: Array<string>; CapabilityDrop?: Array<string>; Command?: Array<string>; Configs?: Array<ConfigReference>; DNSConfig?: DnsConfig | null; Dir?: string; Env?: Array<string>; GantryContainerName?: string; GantryHooks?: Hooks | null; GantryHostConfig?: HostOptions | null; GantryImageID?: string; GantryPullAuth?: PullAuth | null; GantryPullPolicy?: PullPolicy | ""; GantryReadyPorts?: Array<number>; Groups?: Array<string>; Healthcheck?: HealthConfig | null; Hostname?: string; Hosts?: Array<string>; Image: string; Init?: boolean | null; Isolation?: string; Labels?: Record<string, string>; Mounts?: Array<Mount>; OomScoreAdj: number; OpenStdin?: boolean; Privileges?: Privileges | null; ReadOnly?: boolean; Secrets?: Array<SecretReference>; StopGracePeriod?: number | null; StopSignal?: string; Sysctls?: Record<string, string>; TTY?: boolean; Ulimits?: Array<Ulimit>; User?: string; };
export type ContainerSpecInput = { Args?: Array<string>; CapabilityAdd?: Array<string>; CapabilityDrop?: Array<string>; Command?: Array<string>; Configs?: Array<ConfigReferenceInput>; DNSConfig?: DnsConfigInput | null; Dir?: string; Env?: Array<string>; GantryContainerName?: string; GantryHooks?: HooksInput | null; GantryHostConfig?: HostOptionsInput | null; GantryImageID?: string; GantryPullAuth?: PullAuthInput | null; GantryPullPolicy?: PullPolicyInput | ""; GantryReadyPorts?: Array<number>; Groups?: Array<string>; Healthcheck?: HealthConfigInput | null; Hostname?: string; Hosts?: Array<string>; Image?: string; Init?: boolean | null; Isolation?: string; Labels?: Record<string, string>; Mounts?: Array<MountInput>; OomScoreAdj?: number; OpenStdin?: boolean; Privileges?: PrivilegesInput | null; ReadOnly?: boolean; Secrets?: Array<SecretReferenceInput>; StopGracePeriod?: number | null; StopSignal?: string; Sysctls?: Record<string, string>; TTY?: boolean; Ulimits?: Array<UlimitInput>; User?: string; };
export type CredentialSpec = { Config: string; File: string; Registry: string; };
export type CredentialSpecInput = { Config?: string; File?: string; Registry?: string; };
export type CsiAction = "create" | "attach" | "mount" | "unmount" | "detach" | "delete";
export type CsiFailure = { Message: string; Operation: CsiOperation; };
export type CsiOperation = { Action: CsiAction; ID: string; NodeID: string; TaskID?: string | null; Volume: string; };
export type CsiVolume = { AccessibleTopology: Array<Topology>; CapacityBytes: number; GantryAttachRequired: boolean; VolumeContext: Record<string, string>; VolumeID: string; };
export type DashboardConfigInput = { Allow?: Array<SubnetInput>; Hostnames?: Array<string>; Reserved?: Array<string>; };
export type DashboardHost = { CertificateUntil: number | null; Hostname: string; IsPending: boolean; Problem: string; WebhooksOnly: boolean; };
export type DataSnapshotInput = { Addons?: Record<string, string>; ID?: string; IsSetAside?: boolean; Nodes?: Record<string, NodeDataInput>; PointInTime?: string | null; TakenAt?: string | null; };
export type Delivery = { Error: string; Time: string; };
export type DependencyInput = { Condition?: ConditionInput; Optional?: boolean; Restart?: boolean; };
export type DeploymentStatus = { Applied: Array<string>; Changed: Array<string>; DownNodes: Array<string>; Error: string; Failures: Array<Failure>; Generation: number; HasSwapped?: boolean; NotStarted: Array<string>; NotUpdated: Array<string>; Progress: Record<string, Progress>; Release: number | null; Stage: Stage; StartedAt: string; StartedFaults: Array<string>; State: OperationState; Stopped?: Array<string>; Tasks?: Array<string>; User: string; };
export type DeviceMapping = { CgroupPermissions: string; PathInContainer: string; PathOnHost: string; };
export type DeviceMappingInput = { CgroupPermissions?: string; PathInContainer?: string; PathOnHost?: string; };
export type DeviceRequest = { Capabilities: Array<Array<string>> | null; Count: number; DeviceIDs: Array<string> | null; Driver: string; Options: Record<string, string> | null; };
export type DeviceRequestInput = { Capabilities?: Array<Array<string>> | null; Count?: number; DeviceIDs?: Array<string> | null; Driver?: string; Options?: Record<string, string> | null; };
export type DisasterRecoveryInput = Record<string, unknown>;
export type DiscreteResource = { Kind?: string; Value?: number; };
export type DiscreteResourceInput = { Kind?: string; Value?: number; };
export type DistributedImage = { Error: string; Image: string; LacksCopies: boolean; Nodes: Array<string>; Services: Array<string>; Transfers: Array<TransferStatus>; };
export type DnsConfig = { Nameservers?: Array<string>; Options?: Array<string>; Search?: Array<string>; };
export type DnsConfigInput = { Nameservers?: Array<string>; Options?: Array<string>; Search?: Array<string>; };
export type Document = { Annotations: Record<string, string>; Data: string; MediaType: string; };
export type DriverConfig = { Name: string; Options: Record<string, string>; };
export type DriverConfigInput = { Name?: string; Options?: Record<string, string>; };
export type Empty = Record<string, unknown>;
export type EmptyInput = Record<string, unknown>;
export type EndpointMode = "vip" | "dnsrr";
export type EndpointModeInput = "vip" | "dnsrr";
export type EndpointSpec = { Mode?: EndpointMode | ""; Ports?: Array<PortConfig>; };
export type EndpointSpecInput = { Mode?: EndpointModeInput | ""; Ports?: Array<PortConfigInput>; };
export type EntryPointConfigInput = { AsDefault?: boolean; Middlewares?: Array<string>; Names?: Array<string>; ProxyProtocol?: Array<SubnetInput>; TrustedProxies?: Array<SubnetInput>; };
export type EventStatus = "firing" | "failed" | "resolved" | "canceled" | "succeeded" | "stopped" | "removed";
export type EventStatusInput = "firing" | "failed" | "resolved" | "canceled" | "succeeded" | "stopped" | "removed";
export type EventType = "alert" | "backup" | "deployment" | "node" | "restart";
export type EventTypeInput = "alert" | "backup" | "deployment" | "node" | "restart";
export type ExpiredBackups = { Backups: Array<string>; Parts: Array<Array<unknown>>; };
export type Failure = { Reason: string; RolledBack: boolean; Service: string; Task: string; };
export type FailureAction = "pause" | "continue" | "rollback";
export type FailureActionInput = "pause" | "continue" | "rollback";
export type Fault = { CreatedAt: string; EndsAt: string; ID: string; Spec: FaultSpec; State: FaultState; };
export type FaultRecordEntry = ({ Node: string; Time: string; }) & ({ Detail: string; Round: number; Victim: string; What: "began"; } | { Detail: string; Victim: string; What: "ended"; } | { Detail: string; Victim: string; What: "failed"; } | { Detail: string; Round: number; What: "held-back"; } | { What: "watching"; } | { Detail: string; Subject: string; What: "probe-failed"; } | { What: "stopped"; } | { What: "closed"; } | { Desired: number; Healthy: number; Subject: string; What: "health"; } | { InRound: boolean; Subject: string; Tally: RequestCounts; What: "requests"; });
export type FaultReport = { Entries: Array<FaultRecordEntry>; Fault: Fault; Health: Array<HealthRow>; Requests: Array<RequestRow>; Unmet: Array<string>; Warnings: Array<string>; };
export type FaultResource = { Kind: "fault"; Metadata: Metadata; Spec: FaultSettingsInput; Status: FaultStatus | null; };
export type FaultSettings = { after?: Array<string>; bandwidth?: Array<string>; clock?: Array<string>; cpu?: Array<string>; cut?: Array<string>; direction?: Array<string>; "disk-full"?: Array<string>; "disk-iops"?: Array<string>; "disk-rate"?: Array<string>; dns?: Array<string>; "dns-delay"?: Array<string>; "dns-name"?: Array<string>; duplicate?: Array<string>; duration?: Array<string>; every?: Array<string>; for?: Array<string>; jitter?: Array<string>; kill?: Array<string>; latency?: Array<string>; loss?: Array<string>; max?: Array<string>; "max-answer-time"?: Array<string>; "max-failed"?: Array<string>; memory?: Array<string>; "min-healthy"?: Array<string>; "node-down"?: Array<string>; pause?: Array<string>; peer?: Array<string>; port?: Array<string>; probe?: Array<string>; recovery?: Array<string>; reorder?: Array<string>; target?: Array<string>; };
export type FaultSettingsInput = { after?: Array<string>; bandwidth?: Array<string>; clock?: Array<string>; cpu?: Array<string>; cut?: Array<string>; direction?: Array<string>; "disk-full"?: Array<string>; "disk-iops"?: Array<string>; "disk-rate"?: Array<string>; dns?: Array<string>; "dns-delay"?: Array<string>; "dns-name"?: Array<string>; duplicate?: Array<string>; duration?: Array<string>; every?: Array<string>; for?: Array<string>; jitter?: Array<string>; kill?: Array<string>; latency?: Array<string>; loss?: Array<string>; max?: Array<string>; "max-answer-time"?: Array<string>; "max-failed"?: Array<string>; memory?: Array<string>; "min-healthy"?: Array<string>; "node-down"?: Array<string>; pause?: Array<string>; peer?: Array<string>; port?: Array<string>; probe?: Array<string>; recovery?: Array<string>; reorder?: Array<string>; target?: Array<string>; };
export type FaultSpec = { Labels: Record<string, string>; Name: string; Settings: FaultSettings; };
export type FaultSpecInput = { Labels?: Record<string, string>; Name?: string; Settings?: FaultSettingsInput; };
export type FaultState = "waiting" | "running" | "recovering" | "done" | "stopped";
export type FaultStatus = { LastRound: number; StoppedAt: string | null; };
export type FileTarget = { GID: string; Mode: number; Name: string; UID: string; };
export type FileTargetInput = { GID?: string; Mode?: number; Name?: string; UID?: string; };
export type GcDecision = "remove" | "reclaimable" | "keep";
export type GcEntry = { Decision: GcDecision; ID: string; Kind: string; LastUsed: string; Name: string; Reason: string; Size: number; };
export type GcReport = { DiskSize: number; DiskUsed: number; Enabled: boolean; Entries: Array<GcEntry>; High: number; Low: number; };
export type GenericResource = { DiscreteResourceSpec?: DiscreteResource | null; NamedResourceSpec?: NamedResource | null; };
export type GenericResourceInput = { DiscreteResourceSpec?: DiscreteResourceInput | null; NamedResourceSpec?: NamedResourceInput | null; };
export type GitDeployment = { Commit: string; Number: number; StartedAt: string | null; State: GitEnvironmentState; };
export type GitEnvironment = { Addons: Record<string, GitPreviewAddon>; Application: string; Commit: string; DeployedCommit: string; History: Array<GitDeployment>; Inputs?: Array<string>; InputsRelease: number; IsReported: boolean; ObservedRollback: number; Ref: string; RolledBackFrom: string; Sources?: Array<string>; State: GitEnvironmentState; UpdatedAt: string | null; };
export type GitEnvironmentState = "pending" | "deploying" | "deployed" | "unchanged" | "rolled-back" | "replaced" | "failed" | "inactive";
export type GitLogInput = { Text?: string; };
export type GitLogResource = { Kind: "git-log"; Metadata: Metadata; Spec: GitLogInput; Status: null; };
export type GitPreviewAddon = { IsCopy: boolean; IsReady: boolean; Name: string; };
export type GitPreviewDataInput = "empty" | "copy";
export type GitProviderInput = "github" | "gitlab" | "gitea";
export type GitRepositoryInput = { APIURL?: string; Branch?: string; BuildMemory?: number; Commit?: string; DeployKey?: string; Directory?: string; ForceUpdate?: number; HostKey?: string; MaxSize?: number; PollSeconds?: number; Previews?: PreviewsInput; PrivateKey?: string; Provider?: GitProviderInput | null; RegistrySecret?: string; SecretVariables?: Record<string, string>; SecretVersion?: number; Tag?: string; TokenSecret?: string; URL?: string; User?: string; UserCreatedAt?: string | null; Variables?: Record<string, string>; WebhookSecret?: string; };
export type GitRepositoryResource = { Kind: "git-repository"; Metadata: Metadata; Spec: GitRepositoryInput; Status: GitStatus | null; };
export type GitStatus = { Deployments: number; Environments: Array<GitEnvironment>; Error: string; FailingSince: string | null; KnownHosts: string; ObservedBranches: string; ObservedForceUpdate: number; ObservedPreviews: string; ObservedProduction: string; ObservedSpec: string; Webhooks: number; };
export type Grant = string;
export type GroupView = { Claims: Array<string>; CreatedAt?: string | null; Grants: Array<Grant>; HasPassword?: boolean | null; HasTOTP?: boolean | null; Members?: Array<string> | null; Name: string; Path?: string | null; Version: number; };
export type Handover = { Sockets?: Array<ListeningSocket>; State?: Transfer | null; };
export type HandoverInput = { Sockets?: Array<ListeningSocketInput>; State?: TransferInput | null; };
export type HandoverTrigger = string;
export type HandoverTriggerInput = string;
export type HealthConfig = { Interval?: number; Retries?: number; StartInterval?: number; StartPeriod?: number; Test?: Array<string>; Timeout?: number; };
export type HealthConfigInput = { Interval?: number; Retries?: number; StartInterval?: number; StartPeriod?: number; Test?: Array<string>; Timeout?: number; };
export type HealthRow = { Desired: number; Last: number; Lowest: number; SecondsShort: number; Subject: string; };
export type HistoryPageInput = { Events: Array<TimelineEventInput>; };
export type HistoryPageResource = { Kind: "history-page"; Metadata: Metadata; Spec: HistoryPageInput; Status: null; };
export type Hook = { Command: Array<string>; Env?: Array<string>; Privileged?: boolean; User?: string; WorkingDir?: string; };
export type HookInput = { Command?: Array<string>; Env?: Array<string>; Privileged?: boolean; User?: string; WorkingDir?: string; };
export type Hooks = { PostStart?: Array<Hook>; PreStart?: Array<InitContainer>; PreStop?: Array<Hook>; };
export type HooksInput = { PostStart?: Array<HookInput>; PreStart?: Array<InitContainerInput>; PreStop?: Array<HookInput>; };
export type HostOptions = { APISockets?: Array<string>; Annotations?: Record<string, string>; BlkioDeviceReadBps: Array<ThrottleDevice>; BlkioDeviceReadIOps: Array<ThrottleDevice>; BlkioDeviceWriteBps: Array<ThrottleDevice>; BlkioDeviceWriteIOps: Array<ThrottleDevice>; BlkioWeight: number; BlkioWeightDevice: Array<WeightDevice>; CgroupParent: string; CgroupnsMode?: string; CpuPeriod: number; CpuQuota: number; CpuRealtimePeriod: number; CpuRealtimeRuntime: number; CpuShares: number; CpusetCpus: string; CpusetMems: string; DeviceCgroupRules: Array<string> | null; DeviceRequests: Array<DeviceRequest> | null; Devices: Array<DeviceMapping>; Domainname?: string; IpcMode?: string; Links?: Array<string>; Memory: number; MemoryReservation: number; MemorySwap: number; MemorySwappiness: number | null; NanoCpus: number; NetworkMode?: string; OomKillDisable: boolean | null; PidMode?: string; PidsLimit: number | null; Privileged?: boolean; Runtime?: string; SecurityOpt?: Array<string>; ShmSize?: number; StorageOpt?: Record<string, string>; Tmpfs?: Record<string, string>; UTSMode?: string; Ulimits: Array<Ulimit>; UsernsMode?: string; VolumesFrom?: Array<string>; };
export type HostOptionsInput = { APISockets?: Array<string>; Annotations?: Record<string, string>; BlkioDeviceReadBps?: Array<ThrottleDeviceInput>; BlkioDeviceReadIOps?: Array<ThrottleDeviceInput>; BlkioDeviceWriteBps?: Array<ThrottleDeviceInput>; BlkioDeviceWriteIOps?: Array<ThrottleDeviceInput>; BlkioWeight?: number; BlkioWeightDevice?: Array<WeightDeviceInput>; CgroupParent?: string; CgroupnsMode?: string; CpuPeriod?: number; CpuQuota?: number; CpuRealtimePeriod?: number; CpuRealtimeRuntime?: number; CpuShares?: number; CpusetCpus?: string; CpusetMems?: string; DeviceCgroupRules?: Array<string> | null; DeviceRequests?: Array<DeviceRequestInput> | null; Devices?: Array<DeviceMappingInput>; Domainname?: string; IpcMode?: string; Links?: Array<string>; Memory?: number; MemoryReservation?: number; MemorySwap?: number; MemorySwappiness?: number | null; NanoCpus?: number; NetworkMode?: string; OomKillDisable?: boolean | null; PidMode?: string; PidsLimit?: number | null; Privileged?: boolean; Runtime?: string; SecurityOpt?: Array<string>; ShmSize?: number; StorageOpt?: Record<string, string>; Tmpfs?: Record<string, string>; UTSMode?: string; Ulimits?: Array<UlimitInput>; UsernsMode?: string; VolumesFrom?: Array<string>; };
export type HttpsRedirectInput = "off" | "temporary" | "permanent";
export type ImageOptions = { Subpath?: string; };
export type ImageOptionsInput = { Subpath?: string; };
export type ImageUpdateInput = { DurationSeconds?: number; Snapshot?: boolean; Window?: string; Zone?: string; };
export type ImageUpdateResource = { Kind: "image-update"; Metadata: Metadata; Spec: ImageUpdateInput; Status: ImageUpdateStatus | null; };
export type ImageUpdateStatus = { AttemptedAt: string | null; CheckedAt: string | null; Error: string; FailingSince: string | null; Images: Record<string, CheckedImage>; Release: number; };
export type IngressConfigInput = { ACME?: AcmeConfigInput; Constraints?: Array<string>; Dashboard?: DashboardConfigInput; ExposedByDefault?: boolean; HTTP?: EntryPointConfigInput; HTTPS?: EntryPointConfigInput; HTTPSRedirect?: HttpsRedirectInput; Middlewares?: Record<string, Record<string, string>>; ServersTransports?: Record<string, ServersTransportInput>; };
export type IngressConfigResource = { Kind: "ingress-config"; Metadata: Metadata; Spec: IngressConfigInput; Status: null; };
export type IngressRoute = { CertificateUntil?: number | null; Port: number; Route: string; Service: string; StartPeriodLeft?: number | null; Tasks: number; Trouble: string; URLs: Array<string>; };
export type InitContainer = { Command?: Array<string>; Env?: Array<string>; Image?: string; PerReplica?: boolean; Privileged?: boolean; User?: string; WorkingDir?: string; };
export type InitContainerInput = { Command?: Array<string>; Env?: Array<string>; Image?: string; PerReplica?: boolean; Privileged?: boolean; User?: string; WorkingDir?: string; };
export type Injection = { EndsAt: string; Fault: string; Name: string; Node: string; Peers: Array<Subnet> | null; Round: number; Settings: FaultSettings; Victim: Victim; };
export type InvitationView = { CreatedAt?: string | null; Description: string; ExpiresAt: string; Grants: Array<Grant>; HasPassword?: boolean | null; HasTOTP?: boolean | null; Hash?: string; ID: string; Inviter: string; Members?: Array<string> | null; Path?: string | null; Version: number; };
export type Job = { ID: string; Last: Run | null; Name: string; Next: string | null; Settings: JobSpec; Spec?: ServiceSpec | null; State: JobState; Trouble: JobProblem | null; };
export type JobDependency = { Job: string; On: Condition; };
export type JobProblem = { Detail: string; Kind: JobProblemKind; };
export type JobProblemKind = "failing" | "stuck" | "late";
export type JobSpec = { After: Array<JobDependency>; Backoff: string; Deadline: string; EachNode: boolean; Failover: boolean; Keep: number; KeepFor: string; Manual: boolean; Missed: Missed; Overlap: Overlap; Parallel: number; Priority: number; Resident: ResidentTrigger | null; Retries: number; Schedule: string; Shards: Array<Shard>; Singleton: boolean; Timeout: string; Webhook: string; Zone: string; };
export type JobState = "idle" | "waiting" | "running" | "paused" | "stopped";
export type JobStep = { Command?: Array<string>; Image?: string; MountsVolumes?: boolean; Retries?: number; TimeoutMillis?: number; };
export type KeptObject = { Object: ObjectName; User: string | null; };
export type KindInfo = { Description: string; Kind: string; };
export type LatencyBucket = { Requests: Array<number>; UpTo: number | null; };
export type Lifecycle = "swarm" | "compose" | "one-off" | "once";
export type LifecycleInput = "swarm" | "compose" | "one-off" | "once";
export type ListeningSocket = { Name: string; Port: Port; };
export type ListeningSocketInput = { Name: string; Port: PortInput; };
export type LogBatch = { IsLast: boolean; Lines?: Array<LogLine>; Sources?: Array<LogSource>; Warnings?: Array<string>; };
export type LogDriver = { Name: string; Options?: Record<string, string>; };
export type LogDriverInput = { Name?: string; Options?: Record<string, string>; };
export type LogLine = { IsContext?: boolean; IsStderr?: boolean; Source: number; Text: string; Time: string; };
export type LogSource = { Hostname: string; Log: ServiceLog; };
export type LostNode = { Hostname: string; Labels: Record<string, string>; Replacement: string; };
export type Machine = { HasData: boolean; IdleSince: string | null; Message: string; NodeID: string; Phase: MachinePhase; Since: string; UnhealthySince: string | null; };
export type MachinePhase = "creating" | "running" | "draining" | "deleting" | "unknown";
export type MachineTemplate = { Devices: Array<string>; EngineLabels: Record<string, string>; Options: Record<string, string>; Platform: unknown; Resources: unknown; };
export type Maintenance = { Availability: Availability; Cause?: MaintenanceCause; End: string; Start: string; Window: string; };
export type MaintenanceCause = "window" | "reboot" | "deletion";
export type MaintenanceWindowResource = { Kind: "maintenance-window"; Metadata: Metadata; Spec: WindowSpecInput; Status: null; };
export type ManagerInfo = { Addr: string; Error: string; Hostname: string; Index: number; Leader: boolean; NodeID: string; };
export type MemberHook = "after-bootstrap" | "before-join" | "before-leave" | "after-leave";
export type MemberView = { Address: string | null; Lag: string; Message: string; Name: string; Node: string; NodeAddress: string | null; Ready: boolean; Role: string; Slot: number; TaskID: string | null; };
export type Metadata = { CreatedAt?: string | null; DeletedAt?: string | null; Finalizers?: Array<string>; ID: string; Labels?: Record<string, string>; Name: string; Owner?: ResourceKey | null; UpdatedAt?: string | null; Version: Version; };
export type MigrationPhase = "switching" | "switched" | "returning" | "finishing" | "finished";
export type MigrationStatus = { Containers: number; DataRoot: string; Phase: MigrationPhase; Services: number; Since: string; Volumes: number; };
export type Missed = "all" | "last" | "once" | "drop";
export type Mount = { BindOptions?: BindOptions | null; Consistency?: string; ImageOptions?: ImageOptions | null; ReadOnly?: boolean; Source?: string; Target: string; TmpfsOptions?: TmpfsOptions | null; Type: string; VolumeOptions?: VolumeOptions | null; };
export type MountInput = { BindOptions?: BindOptionsInput | null; Consistency?: string; ImageOptions?: ImageOptionsInput | null; ReadOnly?: boolean; Source?: string; Target?: string; TmpfsOptions?: TmpfsOptionsInput | null; Type?: string; VolumeOptions?: VolumeOptionsInput | null; };
export type MountVolumeInput = { FsType?: string; MountFlags?: Array<string>; };
export type MovePhase = "new" | "copying" | "stopping" | "syncing" | "publishing" | "starting" | "cleaning" | "succeeded" | "failed";
export type MovedVolume = { Name: string; SourceID: string; TargetID: string; };
export type NamedResource = { Kind?: string; Value?: string; };
export type NamedResourceInput = { Kind?: string; Value?: string; };
export type NetworkAttachmentConfig = { Addresses?: Array<string>; Aliases?: Array<string>; DriverOpts?: Record<string, string>; Target: string; };
export type NetworkAttachmentConfigInput = { Addresses?: Array<string>; Aliases?: Array<string>; DriverOpts?: Record<string, string>; Target?: string; };
export type NetworkAttachmentSpec = { ContainerID: string; Names?: Array<string>; };
export type NetworkAttachmentSpecInput = { ContainerID?: string; Names?: Array<string>; };
export type NetworkQos = { Inward: Bandwidth; Outward: Bandwidth; Priority: Priority; };
export type NetworkQosInput = { Inward?: BandwidthInput; Outward?: BandwidthInput; Priority?: PriorityInput; };
export type NodeActionInput = { Type: "reboot"; } | { Package: string; Type: "upgrade"; };
export type NodeDataInput = { HostPaths?: Array<string>; Volumes?: Record<string, string>; };
export type NodePlatform = { Architecture: string; OS: string; };
export type NodePlatformInput = { Architecture?: string; OS?: string; };
export type NodePoolInput = { IdleTimeoutSeconds?: number; JoinTimeoutSeconds?: number; Labels?: Record<string, string>; Max?: number; Min?: number; Options?: Record<string, string>; Priority?: number; Provider?: string; Schedules?: Array<ScheduledMinimumInput>; UnhealthyTimeoutSeconds?: number; };
export type NodePoolResource = { Kind: "node-pool"; Metadata: Metadata; Spec: NodePoolInput; Status: NodePoolStatus | null; };
export type NodePoolStatus = { BackoffUntil: string | null; CreateError: string; LastNumber: number; ListError: string; Machines: Record<string, Machine>; Template: MachineTemplate | null; };
export type NodeProgress = { NodeID: string; Services: Record<string, number>; Since: string; Step: NodeStep; };
export type NodeRolloutInput = { Action: NodeActionInput; Nodes: Array<string>; TimeoutSeconds: number; };
export type NodeRolloutResource = { Kind: "node-rollout"; Metadata: Metadata; Spec: NodeRolloutInput; Status: NodeRolloutStatus | null; };
export type NodeRolloutStatus = { Current: NodeProgress | null; Done: Array<string>; Message: string; State: OperationState; };
export type NodeSnapshot = { TakenAt: string; Volumes: Record<string, string>; };
export type NodeStep = "waiting" | "draining" | "running" | "recovering";
export type ObjectName = { Kind: "service"; Name: string; } | { Kind: "network"; Name: string; } | { Kind: "secret"; Name: string; } | { Kind: "config"; Name: string; } | { Kind: "volume"; Name: string; };
export type OciBundle = { Config: Record<string, unknown>; Id: string; Warnings: Array<string>; };
export type OperationKind = { Run: string; } | { Job: JobStep; } | "ClearVolumes" | "Preload" | { Backup: BackupSource; } | { BackupSnapshot: string; } | "FindBackups" | { BackupFiles: string; } | { RestoreFiles: BackupRef; } | { Prune: ExpiredBackups; } | { Check: Array<unknown>; } | { Download: Array<unknown>; } | { Swap: string; } | { Revert: string; } | { Discard: string; } | { Load: OperationKindLoad; } | { Verify: Verification; } | { TakeSnapshot: OperationKindTakeSnapshot; } | { StageSnapshot: OperationKindStageSnapshot; };
export type OperationKindLoad = { backup: BackupRef; command: string; restore: string; };
export type OperationKindStageSnapshot = { application: string; id: string; "is_set_aside": boolean; restore: string; };
export type OperationKindTakeSnapshot = { application: string; expired: Array<string>; id: string; };
export type OperationProgress = { Current: number; Total: number; Unit: ProgressUnit; };
export type OperationState = "running" | "blocked" | "succeeded" | "failed" | "canceled";
export type OperationStatus = { Message: string; Name: string; Progress: OperationProgress | null; State: OperationState; Steps: Array<OperationStep>; Type: OperationType; };
export type OperationStep = { IsDone: boolean; Message: string; Name: string; };
export type OperationType = "ca-rotation" | "deployment" | "git-deployment" | "node-rollout" | "plan" | "rebalance" | "recovery" | "removal" | "service-update" | "volume-move";
export type Origin = { Claims: Array<string>; Provider: string; Subject: string; };
export type OriginStateInput = "new" | "active" | "replaced" | "recovered";
export type OverallStatus = "ok" | "warning" | "critical" | "unknown";
export type Overlap = "allow" | "skip" | "queue" | "queue-one" | "replace";
export type PendingNode = { Error: string; Snapshot: NodeSnapshot | null; };
export type PersistentVolumeInput = { Filesystem?: string; SizeBytes?: number; };
export type Placement = { Constraints?: Array<string>; MaxReplicas?: number; Platforms?: Array<NodePlatform>; Preferences?: Array<PlacementPreference>; };
export type PlacementInput = { Constraints?: Array<string>; MaxReplicas?: number; Platforms?: Array<NodePlatformInput>; Preferences?: Array<PlacementPreferenceInput>; };
export type PlacementPreference = { Spread?: SpreadOver | null; };
export type PlacementPreferenceInput = { Spread?: SpreadOverInput | null; };
export type Plan = { DueSince?: string | null; Failures?: number; Held?: Array<number>; Message?: string; Name: string; NextAt?: string | null; StartedAt?: string | null; State: PlanState; StepStartedAt?: string | null; Steps: Array<PlanStep>; SucceededAt?: string | null; Target?: Target | null; TaskID?: string | null; Warning?: string; };
export type PlanState = "idle" | "running" | "paused" | "failed" | "complete" | "canceled";
export type PlanStep = { Action: Action; Phase: string; Slot: number; State: StepState; };
export type PlanView = { Plan: Plan; Service: string; ServiceID: string; Step: string; };
export type PodContainer = { Id: string; Image: string; Name: string; Namespace: string; Pod: string; State: string; };
export type Port = string;
export type PortConfig = { GantryHostIP?: string | ""; GantryLastPort?: number | null; Name?: string; Protocol: Transport; PublishMode: PublishMode; PublishedPort: number; TargetPort: number; };
export type PortConfigInput = { GantryHostIP?: string | ""; GantryLastPort?: number | null; Name?: string; Protocol?: TransportInput; PublishMode?: PublishModeInput; PublishedPort?: number; TargetPort?: number; };
export type PortInput = string;
export type PortMovesInput = { Acquire?: Record<string, Array<PortConfigInput>>; Ports?: Array<PortConfigInput>; Release?: Record<string, Array<PortConfigInput>>; };
export type PreviewsInput = { Addons?: Record<string, GitPreviewDataInput>; Allow?: Array<string>; Branches?: string; Domain?: string; Forks?: boolean; Max?: number; SecretVariables?: Record<string, string>; SecretVersion?: number; TTLSeconds?: number; Variables?: Record<string, string>; };
export type Priority = "high" | "normal" | "low";
export type PriorityInput = "high" | "normal" | "low";
export type Privileges = { AppArmor?: AppArmor | null; CredentialSpec?: CredentialSpec | null; NoNewPrivileges: boolean; SELinuxContext?: SelinuxContext | null; Seccomp?: SeccompFilter | null; };
export type PrivilegesInput = { AppArmor?: AppArmorInput | null; CredentialSpec?: CredentialSpecInput | null; NoNewPrivileges?: boolean; SELinuxContext?: SelinuxContextInput | null; Seccomp?: SeccompFilterInput | null; };
export type Progress = { Done: boolean; Message: string; };
export type ProgressUnit = "bytes" | "nodes" | "services" | "steps" | "tasks";
export type ProjectFileInput = { Data?: string; GID?: number; Mode?: number; UID?: number; };
export type ProviderView = { CACertificate: string; ClientID: string; ClientSecret?: string; CreatedAt?: string | null; GroupsClaim: string; HasPassword?: boolean | null; HasTOTP?: boolean | null; Issuer: string; Members?: Array<string> | null; Name: string; NameClaim: string; Path?: string | null; Scopes: Array<string>; Version: number; };
export type PublishMode = "ingress" | "host";
export type PublishModeInput = "ingress" | "host";
export type PublishState = "pending-publish" | "published" | "pending-node-unpublish" | "pending-controller-unpublish";
export type PullAuth = string;
export type PullAuthInput = string;
export type PullPolicy = "always" | "missing" | "never";
export type PullPolicyInput = "always" | "missing" | "never";
export type PurgeInput = { Copies?: SelectorInput; Images?: SelectorInput; };
export type QosClass = { CPUShares?: number; DiskIOps?: number; DiskLatency?: number; DiskRate?: number; MemoryProtection?: number; Name: string; Network?: NetworkQos; };
export type QosClassInput = { CPUShares?: number; DiskIOps?: number; DiskLatency?: number; DiskRate?: number; MemoryProtection?: number; Name?: string; Network?: NetworkQosInput; };
export type QosClassResource = { Kind: "qos-class"; Metadata: Metadata; Spec: QosSettingsInput; Status: null; };
export type QosClassSpec = { IsBuiltIn: boolean; Name: string; Services: Array<string>; Settings: Record<string, string>; };
export type QosSettingsInput = { "cpu-shares"?: string; "disk-iops"?: string; "disk-latency"?: string; "disk-rate"?: string; "memory-protection"?: string; "network-in"?: string; "network-in-limit"?: string; "network-out"?: string; "network-out-limit"?: string; "network-priority"?: string; };
export type QuotaResource = { Kind: "quota"; Metadata: Metadata; Spec: QuotaSpecInput; Status: null; };
export type QuotaSpecInput = { certificates?: string; cpu?: string; memory?: string; services?: string; storage?: string; weight?: string; };
export type QuotaStatus = { Asked: { MemoryBytes: number; NanoCPUs: number; Services: number; StorageBytes: number; }; HasQuota: boolean; Limits: { MemoryBytes: number | null; NanoCPUs: number | null; Services: number | null; StorageBytes: number | null; }; Name: string; Settings: Record<string, string>; Share: number; Unbounded: Array<string>; Used: { MemoryBytes: number; NanoCPUs: number; Services: number; StorageBytes: number; }; Waiting: number; Weight: number; };
export type RebalanceInput = { Services: Array<string>; TimeoutSeconds: number; };
export type RebalanceResource = { Kind: "rebalance"; Metadata: Metadata; Spec: RebalanceInput; Status: RebalanceStatus | null; };
export type RebalanceStatus = { Current: TaskMove | null; Message: string; Moved: number; ServicesDone: number; Skipped: Record<string, string>; Slots: Array<number>; State: OperationState; };
export type RecoverablePeriod = { From: string; Until: string | null; };
export type RecoveredImage = { Error: string; Name: string; };
export type RecoveredService = { Added: Array<string>; Application: string; BackedUpAt: string | null; Backup: BackupRef | null; Bytes: number; Failures: number; IsRestored: boolean; Message: string; Missing: Array<string>; Phase: RecoveryPhase; Since: string | null; WasRunning: boolean; };
export type RecoveryPhase = "waiting" | "restoring" | "initializing" | "loading" | "restored" | "starting" | "running" | "stopped" | "failed";
export type RecoveryResource = { Kind: "recovery"; Metadata: Metadata; Spec: DisasterRecoveryInput; Status: RecoveryStatus | null; };
export type RecoveryStatus = { BackedUpAt: string | null; Files: Array<string>; Images: Record<string, RecoveredImage>; IsConfirmed: boolean; IsIdle: boolean; Nodes: Record<string, LostNode>; Services: Record<string, RecoveredService>; Source: string; Warnings: Array<string>; };
export type RecreateInput = "if_needed" | "always" | "restart" | "never";
export type RegistryInfo = { Address: string | null; Blobs: number; Directory: string; Reclaimable: BlobUsage; Repositories: Array<Repository>; Size: number; };
export type ReleaseData = { Error: string; Release: number; SnapshotID: string; TakenAt: string; };
export type ReleaseFiles = { BuildLog: string; Compose: ComposeFile | null; };
export type ReleaseFilesInput = { BuildLog?: string; Compose?: ComposeFileInput | null; };
export type ReleaseInput = { Commit?: string; Dependencies?: Record<string, Record<string, DependencyInput>>; Faults?: Array<FaultSpecInput>; Files?: ReleaseFilesInput; IsRollback?: boolean; Number?: number; RefreshedAt?: Record<string, string>; Services?: Record<string, ServiceSpecInput>; Snapshot?: DataSnapshotInput | null; Source?: string; TrackedImages?: Array<string>; User?: string; };
export type ReleaseResource = { Kind: "release"; Metadata: Metadata; Spec: ReleaseInput; Status: ReleaseStatus | null; };
export type ReleaseState = "running" | "staged" | "succeeded" | "failed" | "canceled" | "aborted";
export type ReleaseStatus = { Reason: string; StagedServices: Array<string>; State: ReleaseState; };
export type RemovalInput = { Application?: string; Configs?: Array<string>; Containers?: SelectorInput | null; Mounted?: Array<string>; Networks?: Array<string>; Purge?: PurgeInput | null; Secrets?: Array<string>; Services?: Record<string, string>; Volumes?: SelectorInput | null; };
export type RemovalProgress = { GracePeriod: number; Kept: Array<KeptObject>; Name: string; Removed: Array<ObjectName>; Services: Array<string>; State: OperationState; Waiting: Array<WaitingFor>; };
export type RemovalResource = { Kind: "removal"; Metadata: Metadata; Spec: RemovalInput; Status: RemovalStatus | null; };
export type RemovalStatus = { FinishedAt: string | null; Kept: Array<KeptObject>; Nodes: Record<string, PendingNode>; Removed: Array<ObjectName>; };
export type Replicated = { Replicas: number | null; };
export type ReplicatedInput = { Replicas?: number | null; };
export type ReplicatedJob = { MaxConcurrent: number | null; TotalCompletions: number | null; };
export type ReplicatedJobInput = { MaxConcurrent?: number | null; TotalCompletions?: number | null; };
export type Repository = { Name: string; Tags: Array<string>; };
export type RequestCounts = { Count: number; Failed: number; Seconds: number; Slowest: number; };
export type RequestRow = { InRounds: RequestCounts; Otherwise: RequestCounts; Subject: string; };
export type ReservationInput = { NodeID: string; Owner?: string; Resources: ReservedResourcesInput; Scheduler: string; };
export type ReservationResource = { Kind: "reservation"; Metadata: Metadata; Spec: ReservationInput; Status: null; };
export type ReservedResourcesInput = { DiskBytes?: number; MemoryBytes?: number; NanoCPUs?: number; Ports?: Array<number>; Volumes?: Record<string, PersistentVolumeInput>; };
export type ResidentTrigger = "stdin" | { http: ResidentTriggerHttp; };
export type ResidentTriggerHttp = { Path: string; Port: number; };
export type ResourceKey = { Kind: string; Name: string; };
export type ResourceRequirements = { Limits?: TaskResources | null; MemorySwappiness?: number | null; Reservations?: TaskResources | null; SwapBytes?: number | null; };
export type ResourceRequirementsInput = { Limits?: TaskResourcesInput | null; MemorySwappiness?: number | null; Reservations?: TaskResourcesInput | null; SwapBytes?: number | null; };
export type RestartCondition = "none" | "on-failure" | "any";
export type RestartConditionInput = "none" | "on-failure" | "any";
export type RestoreTarget = "Latest" | "Backup" | { Time: string; };
export type RestoreTargetInput = "Latest" | "Backup" | { Time: string; };
export type RoleView = { CreatedAt?: string | null; Description: string; Grants: Array<Grant>; HasPassword?: boolean | null; HasTOTP?: boolean | null; Members?: Array<string> | null; Name: string; Path?: string | null; Version: number; };
export type RouteHistory = { ClientErrors: Array<number>; Latency: Array<LatencyBucket>; Requests: Array<number>; Route: string; ServerErrors: Array<number>; Service: string; Times: Array<number>; };
export type Run = { Cause: Cause; Due: string; EndedAt: string | null; ID: RunId; Job: string; JobID: string; Needs?: Array<UpstreamRun>; Number: number; Origin: RunId | null; ReadyAt: string; Reason: string; Shards: Array<Shard>; StartedAt: string | null; State: RunState; Tasks: number; Unnotified?: boolean; Version: Version; };
export type RunId = string;
export type RunState = "blocked" | "waiting" | "running" | "stopping" | "succeeded" | "failed" | "stopped" | "skipped" | "missed";
export type ScheduledMinimumInput = { DurationSeconds: number; Min: number; Schedule: string; };
export type SchedulerTask = { ExitCode: number | null; Job: string; Name: string; NodeID: string; Reason: string; State: SchedulerTaskState; };
export type SchedulerTaskState = "pending" | "starting" | "running" | "finished" | "failed" | "killed" | "lost";
export type SeccompFilter = { Mode?: string; Profile?: string; };
export type SeccompFilterInput = { Mode?: string; Profile?: string; };
export type SecretKey = string;
export type SecretKeyInput = string;
export type SecretReference = { File?: FileTarget | null; SecretID: string; SecretName: string; };
export type SecretReferenceInput = { File?: FileTargetInput | null; SecretID?: string; SecretName?: string; };
export type SelectorInput = { Except?: Array<string>; Labels?: Record<string, string>; Only?: Array<string> | null; Prefix?: string; };
export type SelinuxContext = { Disable: boolean; Level: string; Role: string; Type: string; User: string; };
export type SelinuxContextInput = { Disable?: boolean; Level?: string; Role?: string; Type?: string; User?: string; };
export type ServersTransportInput = { InsecureSkipVerify?: boolean; RootCAs?: Array<string>; ServerName?: string; };
export type ServiceLog = { Application: string; ConfigHash: string; ContainerID: string; Created: string; NodeID: string; Removed: string | null; ServiceID: string; ServiceKey: string; ServiceName: string; Slot: number; TaskID: string; Team: string; };
export type ServiceSpec = { EndpointSpec?: EndpointSpec | null; Labels: Record<string, string>; Mode: { Global?: Empty | null; GlobalJob?: Empty | null; Replicated?: Replicated | null; ReplicatedJob?: ReplicatedJob | null; }; Name: string; Networks?: Array<NetworkAttachmentConfig> | null; RollbackConfig?: UpdateConfig | null; TaskTemplate: TaskSpec; UpdateConfig?: UpdateConfig | null; };
export type ServiceSpecInput = { EndpointSpec?: EndpointSpecInput | null; Labels?: Record<string, string>; Mode?: { Global?: EmptyInput | null; GlobalJob?: EmptyInput | null; Replicated?: ReplicatedInput | null; ReplicatedJob?: ReplicatedJobInput | null; }; Name?: string; Networks?: Array<NetworkAttachmentConfigInput> | null; RollbackConfig?: UpdateConfigInput | null; TaskTemplate?: TaskSpecInput; UpdateConfig?: UpdateConfigInput | null; };
export type Severity = "critical" | "warning";
export type SeverityInput = "critical" | "warning";
export type Shard = { Attempts?: Array<Attempt>; DoneIn?: number | null; Name: string; NodeID?: string; Parameter?: string; Verdict?: string | null; };
export type Signature = { Format: string; Signer: string; Signs: string; };
export type SilenceInput = { Comment?: string; CreatedBy?: string; EndsAt: string; Matcher: string; };
export type SilenceResource = { Kind: "silence"; Metadata: Metadata; Spec: SilenceInput; Status: null; };
export type SocketView = { CreatedAt?: string | null; HasPassword?: boolean | null; HasTOTP?: boolean | null; Members?: Array<string> | null; Name: string; Only: Array<Grant>; Path?: string | null; User: string; Version: number; };
export type SpreadOver = { SpreadDescriptor: string; };
export type SpreadOverInput = { SpreadDescriptor?: string; };
export type Stage = "snapshot" | "copy_data" | "stop_services" | "swap_data" | "restore_addons" | "revert_data" | "release_ports" | "acquire_ports" | "services";
export type StartReason = "bootstrap" | "join" | "restart" | "replace" | "restore";
export type StatusReport = { Alerts: Array<Alert>; Cluster: ClusterSummary | null; IsFiltered: boolean; IsWorker: boolean; Status: OverallStatus; Unknown: Array<string>; };
export type StepState = "pending" | "complete" | "skipped" | "failed";
export type StoreInfo = { Generation: number; Managers: Array<ManagerInfo>; Prefix: string; URL: string; };
export type Subnet = string;
export type SubnetInput = string;
export type Target = { Replicas: number; SpecVersion: number; };
export type TaskMove = { New: string; Old: string; Since: string; };
export type TaskResources = { GenericResources?: Array<GenericResource>; MemoryBytes?: number; NanoCPUs?: number; Pids?: number; };
export type TaskResourcesInput = { GenericResources?: Array<GenericResourceInput>; MemoryBytes?: number; NanoCPUs?: number; Pids?: number; };
export type TaskRestartPolicy = { Condition: RestartCondition | ""; Delay?: number | null; MaxAttempts?: number | null; Window?: number | null; };
export type TaskRestartPolicyInput = { Condition?: RestartConditionInput | ""; Delay?: number | null; MaxAttempts?: number | null; Window?: number | null; };
export type TaskRuntime = "container" | "attachment";
export type TaskRuntimeInput = "container" | "attachment";
export type TaskSpec = { ContainerSpec?: ContainerSpec | null; ForceUpdate: number; GantryCalls?: number; GantryClass?: QosClass | null; GantryHandover?: Handover; GantryLifecycle?: Lifecycle; GantryOwner?: string; GantrySingleton?: boolean; GantryVolumeClasses?: Record<string, QosClass>; LogDriver?: LogDriver | null; NetworkAttachmentSpec?: NetworkAttachmentSpec | null; Networks?: Array<NetworkAttachmentConfig>; Placement: Placement; Resources: ResourceRequirements; RestartPolicy?: TaskRestartPolicy | null; Runtime?: TaskRuntime | ""; };
export type TaskSpecInput = { ContainerSpec?: ContainerSpecInput | null; ForceUpdate?: number; GantryCalls?: number; GantryClass?: QosClassInput | null; GantryHandover?: HandoverInput; GantryLifecycle?: LifecycleInput; GantryOwner?: string; GantrySingleton?: boolean; GantryVolumeClasses?: Record<string, QosClassInput>; LogDriver?: LogDriverInput | null; NetworkAttachmentSpec?: NetworkAttachmentSpecInput | null; Networks?: Array<NetworkAttachmentConfigInput>; Placement?: PlacementInput; Resources?: ResourceRequirementsInput; RestartPolicy?: TaskRestartPolicyInput | null; Runtime?: TaskRuntimeInput | ""; };
export type TeamView = { Allow: Array<Grant>; CreatedAt?: string | null; HasPassword?: boolean | null; HasTOTP?: boolean | null; Limits: Record<string, number>; Members?: Array<string> | null; Name: string; Path?: string | null; Version: number; };
export type ThrottleDevice = { Path: string; Rate: number; };
export type ThrottleDeviceInput = { Path?: string; Rate?: number; };
export type Timeline = { Events: Array<TimelineEvent>; Omitted: number; };
export type TimelineEvent = { About: string; Advice?: string; Application?: string; EndedAt?: string | null; IsSilenced?: boolean; Message: string; Node?: string; Release?: number | null; Repeats?: number; Rule?: string; Severity?: Severity | null; Status: EventStatus; Team?: string; Time: string; Type: EventType; };
export type TimelineEventInput = { About?: string; Advice?: string; Application?: string; EndedAt?: string | null; IsSilenced?: boolean; Message?: string; Node?: string; Release?: number | null; Repeats?: number; Rule?: string; Severity?: SeverityInput | null; Status?: EventStatusInput; Team?: string; Time?: string; Type?: EventTypeInput; };
export type TmpfsOptions = { Mode?: number; Options?: Array<Array<string>>; SizeBytes?: number; };
export type TmpfsOptionsInput = { Mode?: number; Options?: Array<Array<string>>; SizeBytes?: number; };
export type TokenView = { CreatedAt?: string | null; Description: string; ExpiresAt: string; HasPassword?: boolean | null; HasTOTP?: boolean | null; Hash?: string; ID: string; Members?: Array<string> | null; Only: Array<Grant>; Path?: string | null; Session: boolean; User: string; Version: number; };
export type Topology = { Segments: Record<string, string>; };
export type TopologyInput = { Segments?: Record<string, string>; };
export type TopologyRequirementInput = { Preferred?: Array<TopologyInput>; Requisite?: Array<TopologyInput>; };
export type Transfer = { Ask: HandoverTrigger; Start: number; Timeout: number; };
export type TransferInput = { Ask: HandoverTriggerInput; Start: number; Timeout: number; };
export type TransferStatus = { Node: string; Received: number; Source: string; Total: number; };
export type Transport = "tcp" | "udp" | "sctp";
export type TransportInput = "tcp" | "udp" | "sctp";
export type Ulimit = { Hard: number; Name: string; Soft: number; };
export type UlimitInput = { Hard?: number; Name?: string; Soft?: number; };
export type UpcomingTime = { At: string; Local: string; Note: string; };
export type UpdateConfig = { Delay: number; FailureAction: FailureAction | ""; MaxFailureRatio: number; Monitor: number; Order: UpdateOrder | ""; Parallelism: number; };
export type UpdateConfigInput = { Delay?: number; FailureAction?: FailureActionInput | ""; MaxFailureRatio?: number; Monitor?: number; Order?: UpdateOrderInput | ""; Parallelism?: number; };
export type UpdateOrder = "stop-first" | "start-first";
export type UpdateOrderInput = "stop-first" | "start-first";
export type UpstreamRun = { Job: string; Origin: RunId; Run: number; State: RunState; };
export type UserView = { CreatedAt?: string | null; Disabled: boolean; Grants: Array<Grant>; Groups: Array<string>; HasPassword?: boolean | null; HasTOTP?: boolean | null; Members?: Array<string> | null; Name: string; Origin?: Origin | null; Path?: string | null; Version: number; };
export type Verification = { Backup: BackupRef; Command: string | null; RestoreCommand: string | null; };
export type VerifiedImage = { Digest: string; Rule: string; Signatures: Array<Signature>; };
export type Version = { Index: number; };
export type Victim = { Container: string | null; Name: string; };
export type VolumeAccessModeInput = { BlockVolume?: unknown; MountVolume?: MountVolumeInput | null; Scope?: VolumeScopeInput; Sharing?: VolumeSharingInput; };
export type VolumeAvailabilityInput = "active" | "pause" | "drain";
export type VolumeInput = { ID?: string; NodeID: string; Provisional?: boolean; };
export type VolumeInstance = { ID: string; NodeID: string; };
export type VolumeMoveInput = { NodeID?: string; };
export type VolumeMoveResource = { Kind: "volume-move"; Metadata: Metadata; Spec: VolumeMoveInput; Status: VolumeMoveStatus | null; };
export type VolumeMoveStatus = { CopiedBytes: number; ID: string; Message: string; Phase: MovePhase; Records: Array<string>; Services: Array<string>; Snapshots: Array<string>; Source: string; Target: string; TotalBytes: number; Volumes: Array<MovedVolume>; };
export type VolumeOptions = { DriverConfig?: DriverConfig | null; Labels?: Record<string, string>; NoCopy?: boolean; Subpath?: string; };
export type VolumeOptionsInput = { DriverConfig?: DriverConfigInput | null; Labels?: Record<string, string>; NoCopy?: boolean; Subpath?: string; };
export type VolumePublication = { GantryDriverNodeID: string; GantryTasks?: Array<string>; NodeID: string; PublishContext?: Record<string, string>; State: PublishState; };
export type VolumeResource = { Kind: "volume"; Metadata: Metadata; Spec: VolumeInput; Status: null; };
export type VolumeScopeInput = "single" | "multi";
export type VolumeSecretInput = { Key?: string; Secret?: string; };
export type VolumeSharingInput = "none" | "readonly" | "onewriter" | "all";
export type VolumeSnapshot = { CreatedAt: string; Name: string; Path: string; };
export type VolumeStandbyInput = { IntervalSeconds: number; NodeID?: string; };
export type VolumeStandbyResource = { Kind: "volume-standby"; Metadata: Metadata; Spec: VolumeStandbyInput; Status: VolumeStandbyStatus | null; };
export type VolumeStandbyStatus = { CopiedAt?: string | null; ID: string; Message: string; NodeID: string; Outdated: Array<VolumeInstance>; Promoting: boolean; Source: VolumeInstance; };
export type WaitingFor = { Error: string; IsDown: boolean; Node: string; Tasks: Array<string>; Volumes: Array<string>; };
export type WeightDevice = { Path: string; Weight: number; };
export type WeightDeviceInput = { Path?: string; Weight?: number; };
export type Whoami = { By: string; ExpiresAt?: string | null; Grants: Array<Grant>; Groups: Array<string>; HasTOTP?: boolean | null; HasUsers: boolean; Name: string; Only: Array<Grant>; TokenID?: string; };
export type WindowSpecInput = { constraint?: string; drain?: string; duration?: string; nodes?: string; pause?: string; schedule?: string; zone?: string; };
export type WindowView = { Name: string; Next: Maintenance | null; Nodes: Array<string>; Settings: Record<string, string>; };
export type WriteInput = "create" | { update: string; } | { scale: string; } | { replace: string; };
