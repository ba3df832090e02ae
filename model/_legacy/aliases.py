"""Where the legacy modules and names of ``model`` are today. ``model/_legacy/importer.py`` describes the format."""

from model._legacy.importer import Adapted, Keywords, Names
from model._legacy.units import as_frame_rate, in_patches, in_seconds

MODULES = {
    "model.border_rule": "model.foreground._choose",
    "model.clip_evidence": "model.foreground._evidence",
    "model.dense_crf_compiled": "model.dense_crf._lattice",
    "model.dis": "model.optical_flow.dis",
    "model.features": "model.foreground.features",
    "model.image_metrics": "model.metrics.image",
    "model.losses.blended_energy": "model.losses._blended_energy",
    "model.losses.folding": "model.losses._folding",
    "model.merging": "model.foreground.merging",
    "model.motion_guide": "model.objective",
    "model.networks.correlation": "model.optical_flow._pwc_networks",
    "model.networks.pixel_decoder": "model.networks._maskformer_head",
    "model.networks.pwc_blocks": "model.optical_flow._pwc_networks",
    "model.networks.pwc_checkpoints": "model.optical_flow._pwc_checkpoints",
    "model.networks.pwc_lite": "model.optical_flow._pwc_networks",
    "model.networks.pwc_net": "model.optical_flow._pwc_networks",
    "model.networks.query_decoder": "model.networks._maskformer_head",
    "model.networks.released": "model.networks.released_names",
    "model.pretrained": "model.networks.pretrained",
    "model.pwc": "model.optical_flow.pwc",
    "model.raft": "model.optical_flow.raft",
    "model.raft_checkpoints": "model.optical_flow.raft",
    "model.raft_correlation": "model.optical_flow._raft_network",
    "model.raft_network": "model.optical_flow._raft_network",
    "model.raft_updates": "model.optical_flow._raft_updates",
    "model.resizing": "model.masks",
    "model.saliency": "model.foreground._saliency",
    "model.segment_roles": "model.foreground",
    "model.video.cues.change": "model.video.cues.background_subtraction",
    "model.video.cues.correspondence": "model._legacy.paused_objects",
    "model.video.cues.paused_objects": "model._legacy.paused_objects",
    "model.video.cues.pauses": "model.video.cues.pause_filling",
    "model.video.stages.colour_self_training": "model.video.cues.colour",
    "model.video.stages.image_segmentation": "model.video.cues.segments",
    "model.video.stages.refinement": "model.video.refinement",
    "model.warp": "model.optical_flow.warp",
}

NAMES: Names = {
    "model.clustering": {
        "ClusteringAlgorithm": "model.methods.dino_clustering:ClusteringAlgorithm",
        "KeyClustering": "model.methods.dino_clustering:KeyClustering",
        "MAX_ITERATIONS": "model.methods.dino_clustering:_MAX_ITERATIONS",
        "leading_eigenvectors": "model.methods.dino_clustering:leading_eigenvectors",
        "spectral_clusters": "model._legacy.wrappers:spectral_clusters",
    },
    "model.compiled": {"compiled": Keywords(kernel="function")},
    "model.dense_crf": {"DenseCrf": Keywords(ignored="backend")},
    "model.fitting": {
        "ClipNetwork": "model.video.cues.colour:ColourNetwork",
        "FitOptions": "model.video.cues.colour:ColourSelfTraining",
        "centred": "model.video._masks:recentre",
        "otsu_threshold": "model.video._masks:otsu_threshold",
    },
    "model.foreground": {
        "APPEARANCE_REWARD": "model.foreground._choose:APPEARANCE_REWARD",
        "BORDER_PENALTY": "model.foreground._choose:BORDER_PENALTY",
        "CONTRAST_REWARD": "model.foreground._choose:CONTRAST_REWARD",
        "ROLES_IN_CLIPS": "model.foreground._choose:ROLES_IN_CLIPS",
        "ROLES_IN_IMAGES": "model.foreground._choose:ROLES_IN_IMAGES",
        "appearance_scores": "model.foreground._choose:appearance_scores",
        "border_scores": "model.foreground._choose:border_scores",
        "border_share": "model.foreground._choose:border_share",
        "colour_contrast": "model.foreground._choose:colour_contrast",
        "motion_scores": "model.foreground._choose:motion_scores",
    },
    "model.foreground.similarity": {
        "MOST_COLUMNS": "model.foreground.similarity:_MAX_WIDTH",
        "MOST_PLACES": "model.foreground.similarity:_MAX_GRID",
        "MOST_ROWS": "model.foreground.similarity:_MAX_HEIGHT",
        "what_looks_alike": "model.foreground.similarity:dilated_match",
    },
    "model.image_metrics": {
        "ImageScores": "model._legacy.wrappers:ImageScores",
        "score_image": "model._legacy.wrappers:score_image",
    },
    "model.losses.flow_reconstruction": {"blended_reconstruction": "model._legacy.wrappers:blended_reconstruction"},
    "model.masks": {
        "Keyframe": "model.masks.propagation:Keyframe",
        "PackedRegion.window": "box",
        "Picture": "model.masks:Image",
        "Roi.cuts": "truncates",
        "Roi.marked": "paste_mask",
        "Roi.part": "crop",
        "Roi.shares": "normalise",
        "Roi.soft": "soft_mask",
        "interpolate_ids": "model.masks.propagation:interpolate_ids",
        "interpolate_mask": "model.masks.propagation:interpolate_mask",
        "propagate_mask": "model.masks.propagation:propagate_mask",
        "update_keyframe": "model.masks.propagation:update_keyframe",
    },
    "model.masks.propagation": {"Keyframe.before": "original", "Keyframe.picture": "image"},
    "model.methods": {
        "Method.learns_alone": "has_own_loss",
        "Method.sees_flow": "model._legacy.members:sees_flow",
        "MethodConfig.has_coarse_masks": "model._legacy.members:has_coarse_masks",
        "MethodConfig.knows_things": "model._legacy.members:predicts_objectness",
        "MethodConfig.most_frames": "max_training_frames",
        "MethodConfig.predicts_objectness": "model._legacy.members:predicts_objectness",
        "MethodConfig.sees_full_size": "evaluates_at_full_size",
        "MethodConfig.takes_flow": "model._legacy.members:takes_flow",
        "ThingsHead": "model.methods.things:ObjectnessHead",
    },
    "model.methods.base": {"AnySizeMethod": "model.methods.base:AnySizeSegmenter"},
    "model.methods.dino_clustering": {"MAX_ITERATIONS": "model.methods.dino_clustering:_MAX_ITERATIONS"},
    "model.methods.gwm": {"LEAST_SIDE": "model.methods.gwm:MIN_SIDE"},
    "model.methods.things": {"ThingsHead": "model.methods.things:ObjectnessHead"},
    "model.metrics": {
        "AveragingProtocol": "model.metrics.video:AveragingProtocol",
        "BOUNDARY_TOLERANCE": "model.metrics.video:BOUNDARY_TOLERANCE",
        "PROTOCOLS": "model.metrics.video:PROTOCOLS",
        "RECALL_THRESHOLD": "model.metrics.video:RECALL_THRESHOLD",
        "ScoredFrames": "model.metrics.video:ScoredFrames",
        "SequenceStatistics": "model.metrics.video:SequenceStatistics",
        "average": "model.metrics.video:average",
        "boundary_accuracy": "model.metrics.video:boundary_accuracy",
        "boundary_map": "model.metrics.video:boundary_map",
        "counted_scores": "model.metrics.video:counted_scores",
        "region_similarity": "model._legacy.wrappers:region_similarity",
        "statistics": "model.metrics.video:statistics",
    },
    "model.networks": {
        "FLOW_NETWORK": "model.networks.released_names:FLOW_NETWORK",
        "HEAD_PREFIX": "model.networks.released_names:HEAD_PREFIX",
        "convert_released_head": "model.networks.released_names:convert_released_head",
        "convert_released_segmenter": "model.networks.released_names:convert_released_segmenter",
    },
    "model.networks.pwc_lite": {"PYRAMID_CHANNELS": "model.optical_flow._pwc_networks:LITE_PYRAMID_CHANNELS"},
    "model.networks.segment_flow": {
        "HEAD_CHANNELS": "model.networks.segment_flow:CHANNELS",
        "MIN_MASS": "model.segments:MIN_MASS",
    },
    "model.objects": {"ObjectFeatures": "model.video:InstanceEmbedding"},
    "model.sam2": {"Candidate": "model.sam2._embedding:Candidate"},
    "model.video": {
        "Chunk": "model._legacy.stages:Chunk",
        "Cue": "model.video._masks:Cue",
        "FlowConfig": Keywords(
            ignored="gaps dense_up_to_frames min_strided_frame_rate batch_size static_camera_speed",
            stride=as_frame_rate,
        ),
        "FlowConfig.stride_for": "model._legacy.members:stride_for",
        "FrameBatch.every": "model._legacy.members:every",
        "FramePrediction": Keywords(soft_mask="probability"),
        "Image": "model.masks:Image",
        "Networks": Keywords(ignored="change detector"),
        "Networks.detector": "foreground",
        "PredictorConfig.stages": "model._legacy.stages:stages",
        "PredictorConfig.with_stage": "model._legacy.stages:with_stage",
        "ProbabilitySpool.append": "model._legacy.members:append",
        "ProbabilitySpool.num_frames": "model._legacy.members:num_frames",
        "ProbabilitySpool.num_segments": "model._legacy.members:num_segments",
        "ProbabilitySpool.read": "__getitem__",
        "Stage": "model._legacy.stages:Stage",
        "VideoPredictor.segment_chunk": Keywords(ignored="stride"),
        "downscale": "model.masks:downscale",
        "resize_mask": "model.masks.soft:resize_mask",
    },
    "model.video._chunk": {"Stage": "model._legacy.stages:Stage"},
    "model.video.cues.change": {"Change": "model.video._chunk:ChunkMasks"},
    "model.video.cues.seeds": {"WeakMotion": "model._legacy.weak_motion:WeakMotion"},
    "model.video.cues.trained": {"segment_image": "model._legacy.wrappers:segment_image"},
    "model.video.cues.objectness": {"ObjectnessPrior.diffusion_weight": "weight"},
    "model.video.pipelines": {"Default.start_shot": "model._legacy.members:start_shot"},
    "model.video.presets": {"with_stationary_objects": "model._legacy.stages:with_stationary_objects"},
    "model.video.registration": {
        "displacement_px": "model.video.camera:displacement_px",
        "relative": "model.video.camera:relative",
    },
    "model.video.stages": {},
    "model.video.stages.background_subtraction": {
        "BackgroundSubtraction": Adapted(
            "model.video.cues.background_subtraction:BackgroundSubtraction",
            ignored="max_pixels max_enlargement min_frames num_samples num_passes max_shake max_drift_px "
            "min_inliers featureless_contrast featureless_spread neighbour_gap exclusion_margin_px "
            "flat_gradient min_flat_inside min_support regions",
        )
    },
    "model.video.stages.fusion": {"Fusion": Adapted("model.video.cues.fusion:Fusion", ignored="max_probability")},
    "model.video.stages.motion_segmentation": {
        "MotionSegmentation": Adapted(
            "model.video.cues.motion:MotionSegmentation", ignored="consistency_frames consistency_window_px"
        ),
        "interpolate_frames": "model._legacy.wrappers:interpolate_frames",
    },
    "model.video.stages.motion_verification": {"MotionVerification": "model._legacy.stages:MotionVerification"},
    "model.video.stages.multi_object_tracking": {
        "MultiObjectTracking": Adapted(
            "model.video.tracking.multi_object:MultiObjectTracking", ignored="max_split_frames"
        )
    },
    "model.video.stages.objectness": {
        "ObjectnessPrior": Adapted(
            "model.video.cues.objectness:ObjectnessPrior",
            ignored="long_chunk_frames static_keyframe_stride include_stationary min_agreement "
            "min_agreement_area agreement_keyframes min_contrast min_speed",
            keyframe_stride=in_seconds("keyframe_seconds"),
            input_size=in_patches("num_patches"),
            single_image_size=in_patches("single_image_patches"),
            diffusion_weight="weight",
        )
    },
    "model.video.stages.pause_filling": {
        "PauseFilling": Adapted(
            "model.video.cues.pause_filling:PauseFilling",
            context_frames=in_seconds("context_seconds"),
            drop_frames=in_seconds("drop_seconds"),
            margin_frames=in_seconds("margin_seconds"),
            max_frames=in_seconds("max_seconds"),
            max_open_frames=in_seconds("max_open_seconds"),
        )
    },
    "model.video.stages.propagation": {
        "Propagation": "model._legacy.stages:Propagation",
        "propagate_keyframes": "model.video.cues.fusion:propagate_keyframes",
    },
    "model.video.stages.sam2_tracking": {
        "Sam2Tracking": Adapted(
            "model.video.tracking.sam2:Sam2Tracking",
            probe_stride=in_seconds("probe_seconds"),
            long_chunk_frames=in_seconds("long_chunk_seconds"),
        )
    },
    "model.video.stages.self_training": {
        "SelfTraining": Adapted(
            "model.video.cues.self_training:SelfTraining", ignored="max_keyframes refinement diffusion weight seed"
        )
    },
    "model.video.stages.student": {
        "StudentSegmentation": Adapted("model.video.former:StudentSegmentation", ignored="refine_static"),
        "UNFAMILIAR": "model.video.former._segmentation:UNFAMILIAR",
    },
    "model.video.stages.tracking": {
        "InstanceEmbedding": "model.video.tracking.appearance:InstanceEmbedding",
        "InstanceTracking": Adapted(
            "model.video.tracking.instances:InstanceTracking",
            ignored="max_objects k_means_iterations reidentification_similarity stride",
        ),
    },
    "model.weights": {"check_sha256": "model._legacy.wrappers:check_sha256"},
}
